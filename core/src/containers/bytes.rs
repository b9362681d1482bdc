//! Byte strings: names of keys, owners and channels.

use std::fmt::{self, Debug, Formatter};
use std::hash::{Hash, Hasher};
use std::ops::Deref;

/// Bytes on the heap.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bytes(Box<[u8]>);

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl<T: Into<Box<[u8]>>> From<T> for Bytes {
    fn from(bytes: T) -> Self {
        Self(bytes.into())
    }
}

impl Debug for Bytes {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_text(self, f)
    }
}

/// Writes bytes as text, because most names of keys and owners are readable.
fn write_text(bytes: &[u8], f: &mut Formatter<'_>) -> fmt::Result {
    write!(f, "\"{}\"", bytes.escape_ascii())
}

/// Returns a hash of `bytes` that is the same on every server of a quorum. The high bits of the
/// hash depend on every byte of the input. Like FxHash, this function reads eight bytes at a time.
pub(crate) fn hash(bytes: &[u8]) -> u32 {
    let (words, _) = bytes.as_chunks();
    let last = match bytes.last_chunk::<8>() {
        Some(last) => u64::from_le_bytes(*last),
        None => bytes.iter().fold(0, |word, &byte| word << 8 | u64::from(byte)),
    };
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let add =
        |hash: u64, word: u64| (hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    (add(words.fold(0, add), last) >> 32) as u32
}

/// A byte string that is stored inline, without heap memory, if it has at most `N` bytes.
#[derive(Clone)]
pub enum ShortBytes<const N: usize> {
    /// Bytes stored inline.
    Here {
        /// The number of bytes.
        len: u8,
        /// The bytes, followed by zeros.
        bytes: [u8; N],
    },
    /// Bytes on the heap.
    Heap(Bytes),
}

impl<const N: usize> ShortBytes<N> {
    /// Returns the size of the heap memory in bytes.
    pub(crate) fn heap_size(&self) -> usize {
        match self {
            Self::Here { .. } => 0,
            Self::Heap(bytes) => bytes.len(),
        }
    }

    /// Replaces the bytes.
    pub fn set(&mut self, from: &[u8]) {
        const { assert!(N <= u8::MAX as usize, "the length must fit into a byte") };
        if from.len() > N {
            *self = Self::Heap(from.into());
            return;
        }
        *self = Self::Here { len: from.len() as u8, bytes: [0; N] };
        if let Self::Here { bytes, .. } = self {
            bytes[..from.len()].copy_from_slice(from);
        }
    }
}

impl<const N: usize> Default for ShortBytes<N> {
    fn default() -> Self {
        Self::Here { len: 0, bytes: [0; N] }
    }
}

impl<const N: usize> From<&[u8]> for ShortBytes<N> {
    fn from(from: &[u8]) -> Self {
        let mut bytes = Self::default();
        bytes.set(from);
        bytes
    }
}

impl<const N: usize> Deref for ShortBytes<N> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Here { len, bytes } => &bytes[..usize::from(*len)],
            Self::Heap(bytes) => bytes,
        }
    }
}

impl<const N: usize> Debug for ShortBytes<N> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_text(self, f)
    }
}

impl<const N: usize> PartialEq for ShortBytes<N> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<const N: usize> Eq for ShortBytes<N> {}

impl<const N: usize> Hash for ShortBytes<N> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (**self).hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, ShortBytes};

    #[test]
    fn failed_tests_show_names_as_text() {
        let name = b"alice\xff".as_slice();
        let shown = format!("{:?} {:?}", Bytes::from(name), ShortBytes::<8>::from(name));
        assert_eq!(shown, r#""alice\xff" "alice\xff""#);
    }
}
