//! Tells whether an RDB file has keys or functions. `rdb.h` in the server's source has the format.

use std::fs::File;
use std::io::{BufReader, Error, ErrorKind, Read, Result};
use std::path::Path;

/// The length of the product's name and the format's version.
const HEADER: usize = 9;
const MODULE_DATA: u8 = 247;
const FIELD: u8 = 250;
const END: u8 = 255;

/// Returns whether the file is a snapshot that has only fields such as its time, and the modules'
/// data outside keys. Each server writes these, even if it has never stored anything.
///
/// Valkey 9.2 can compress the whole file. That counts as data.
pub fn is_empty(path: &Path) -> Result<bool> {
    let mut file = Reader(BufReader::new(File::open(path)?));
    let header = file.bytes::<HEADER>()?;
    if !header.starts_with(b"REDIS") && !header.starts_with(b"VALKEY") {
        return Ok(false);
    }
    loop {
        match file.bytes()? {
            [FIELD] => {
                file.skip_string()?;
                file.skip_string()?;
            }
            [MODULE_DATA] => file.skip_module_data()?,
            [kind] => return Ok(kind == END),
        }
    }
}

struct Reader(BufReader<File>);

/// A length, or the encoding of the string that follows.
enum Prefix {
    Number(u64),
    /// An integer of this many bytes stands for the string.
    Integer(u64),
    Compressed,
}

impl Reader {
    fn bytes<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn skip(&mut self, count: u64) -> Result<()> {
        self.0.seek_relative(count.try_into().map_err(Error::other)?)
    }

    fn prefix(&mut self) -> Result<Prefix> {
        let [first] = self.bytes()?;
        Ok(match first {
            0x00..=0x3f => Prefix::Number(first.into()),
            0x40..=0x7f => {
                let [second] = self.bytes()?;
                Prefix::Number(u16::from_be_bytes([first & 0x3f, second]).into())
            }
            0x80 => Prefix::Number(u32::from_be_bytes(self.bytes()?).into()),
            0x81 => Prefix::Number(u64::from_be_bytes(self.bytes()?)),
            0xc0 => Prefix::Integer(1),
            0xc1 => Prefix::Integer(2),
            0xc2 => Prefix::Integer(4),
            0xc3 => Prefix::Compressed,
            _ => return Err(ErrorKind::InvalidData.into()),
        })
    }

    fn number(&mut self) -> Result<u64> {
        match self.prefix()? {
            Prefix::Number(number) => Ok(number),
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }

    fn skip_string(&mut self) -> Result<()> {
        match self.prefix()? {
            Prefix::Number(length) | Prefix::Integer(length) => self.skip(length),
            Prefix::Compressed => {
                let length = self.number()?;
                let _original_length = self.number()?;
                self.skip(length)
            }
        }
    }

    fn skip_module_data(&mut self) -> Result<()> {
        const LAST: u64 = 0;
        const SIGNED: u64 = 1;
        const UNSIGNED: u64 = 2;
        const FLOAT: u64 = 3;
        const DOUBLE: u64 = 4;
        const STRING: u64 = 5;

        let _module = self.number()?;
        loop {
            match self.number()? {
                LAST => return Ok(()),
                SIGNED | UNSIGNED => self.number().map(drop)?,
                FLOAT => self.skip(4)?,
                DOUBLE => self.skip(8)?,
                STRING => self.skip_string()?,
                _ => return Err(ErrorKind::InvalidData.into()),
            }
        }
    }
}
