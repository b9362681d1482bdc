//! Each package repeats a guarded read, so its list of reads must be the module's.

use crate::read_between;

/// Each file, and the marks before and after its list.
const LISTS: [(&str, &str, &str); 7] = [
    ("clients/java/src/main/java/io/github/redislock/Reads.java", r#"""""#, r#"""""#),
    ("clients/node/src/reads.ts", "= `", "`"),
    ("clients/rust/src/reads.rs", r#"= ""#, r#"""#),
    ("clients/go/reads.go", "Fields(`", "`"),
    ("clients/python/src/redislock/_lock/_reads.py", r#"= """"#, r#"""""#),
    ("examples/php/Locks.php", "<<<'READS'", "READS;"),
    ("examples/ruby/redis_lock.rb", "READS = %w[", "]"),
];

/// Returns the words of a source file between two marks.
fn list_in(path: &str, start: &str, end: &str) -> Vec<String> {
    let list = read_between(path, start, end);
    let words = list.split(|it: char| !it.is_alphanumeric() && it != '_');
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

#[test]
fn each_package_has_the_reads_of_the_module() {
    let mut expected = list_in("src/commands/plain.rs", "READS: &[&str] = &[", "]");
    expected.push("memory".to_owned());
    expected.sort();
    for (path, start, end) in LISTS {
        assert_eq!(list_in(path, start, end), expected, "{path}");
    }
}
