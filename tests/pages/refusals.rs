//! A package reports a commit as *not run* only after a refusal that it knows. So each package and
//! example must have the list of the page, and that list must cover the module's refusals.

use crate::{read, read_between};

/// Each file, and the marks before and after its list.
const LISTS: [(&str, &str, &str); 7] = [
    ("clients/java/src/main/java/io/github/redislock/Refusals.java", r#"""""#, r#"""""#),
    ("clients/node/src/refusals.ts", "= `", "`"),
    ("clients/rust/src/refusals.rs", r#"= ""#, r#"""#),
    ("clients/go/refusals.go", "Split(`", "`"),
    ("clients/python/src/redislock/_lock/_refusals.py", r#"= """"#, r#"""""#),
    ("examples/php/Locks.php", "<<<'LIST'", "LIST;"),
    ("examples/ruby/redis_lock.rb", "}.freeze", "LIST"),
];

fn list_in(path: &str, start: &str, end: &str) -> Vec<String> {
    read_between(path, start, end).split(',').map(|phrase| phrase.trim().to_owned()).collect()
}

fn list_of_the_page() -> Vec<String> {
    list_in("docs/ERRORS.md", "```text", "```")
}

#[test]
fn each_package_has_the_refusals_of_the_page() {
    for (path, start, end) in LISTS {
        assert_eq!(list_in(path, start, end), list_of_the_page(), "{path}");
    }
}

/// A real server confirms the replies of this transcript.
#[test]
fn the_page_has_each_refusal_of_the_transcript() {
    let phrases = list_of_the_page();
    let transcript = read("tests/transcripts/commit/refusals.txt").replace("...", " ");
    let commits = transcript.lines().filter(|line| line.starts_with("LOCK.COMMIT"));
    let replies = commits.filter_map(|line| Some(line.split_once("-> ")?.1));
    let errors = Vec::from_iter(replies.filter(|reply| !reply.starts_with('[')));
    assert!(!errors.is_empty());
    for error in errors {
        assert!(phrases.iter().any(|phrase| error.starts_with(&format!("{phrase} "))), "{error}");
    }
}
