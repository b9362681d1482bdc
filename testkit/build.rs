//! Turns the rows of `releases.txt` into constants and a macro for `src/release.rs`. Each release
//! has tests of its own, so the compiler must know the rows.

use std::path::Path;
use std::{env, fs};

const TABLE: &str = "../releases.txt";

struct Row<'a> {
    /// The name of the constant, such as `V0_2_0`.
    constant: String,
    commit: &'a str,
    version: &'a str,
    folder: &'a str,
}

fn parse(line: &str) -> Option<Row<'_>> {
    let words: Vec<&str> = line.split_whitespace().take_while(|it| !it.starts_with('#')).collect();
    match words[..] {
        [] => None,
        [name, commit, version, _format, folder, _packages] => {
            let constant = format!("V{}", name.replace(['.', '-'], "_").to_uppercase());
            Some(Row { constant, commit, version, folder })
        }
        _ => panic!("releases.txt: this row does not have six columns: {line}"),
    }
}

/// Returns a constant for each release, and the constant `ALL`.
fn constants(rows: &[Row]) -> String {
    let mut code = String::new();
    let mut all = String::new();
    for Row { constant, commit, version, folder } in rows {
        let value =
            format!("Self {{ commit: {commit:?}, folder: {folder:?}, version: {version} }}");
        code += &format!("pub const {constant}: Self = {value};\n");
        all += &format!("Self::{constant}, ");
    }
    format!("impl Release {{\n{code}pub const ALL: &[Self] = &[{all}];\n}}\n")
}

/// Returns the macro `releases_since!(FIRST, other, ...)`. For the release `FIRST` and each later
/// one, it calls a macro like this: `other!(v0_2_0, V0_2_0, ...)`.
fn releases_since(rows: &[Row]) -> String {
    let mut code = String::new();
    for (index, first) in rows.iter().enumerate() {
        code += &format!("({}, $other:ident, $($rest:tt)*) => {{\n", first.constant);
        for Row { constant, .. } in &rows[index..] {
            code += &format!("$other!({}, {constant}, $($rest)*);\n", constant.to_lowercase());
        }
        code += "};\n";
    }
    format!("#[macro_export]\nmacro_rules! releases_since {{\n{code}}}\n")
}

fn main() {
    println!("cargo::rerun-if-changed={TABLE}");
    let table = fs::read_to_string(TABLE).expect("releases.txt exists");
    let rows: Vec<Row> = table.lines().filter_map(parse).collect();
    let folder = env::var_os("OUT_DIR").expect("Cargo sets it");
    let code = constants(&rows) + &releases_since(&rows);
    fs::write(Path::new(&folder).join("releases.rs"), code).expect("a file");
}
