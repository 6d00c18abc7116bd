//! Compiles many mutants into one binary, because compiling the core crate takes far longer than catching a mutant.
//!
//! A mutated function gets one extra body per mutant, and an environment variable selects the body at run time. This
//! works only for mutants that change nothing but the body of one function.
//!
//! The source is not parsed. Function boundaries are found by indentation, which rustfmt keeps consistent.

use std::ops::Range;

use super::list::Mutant;

/// The environment variable that selects a mutant by its index in the list. If it is unset, no mutant is active.
pub(super) const VARIABLE: &str = "WALPOST_MUTANT";
/// The name and the source of the generated module that every switch calls.
pub(super) const MODULE: &str = "mutant";
pub(super) const SOURCE: &str = r#"//! Selects the active mutant.

pub(crate) fn is(number: usize) -> bool {
    static CHOSEN: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    *CHOSEN.get_or_init(|| std::env::var("WALPOST_MUTANT").ok()?.parse().ok()) == Some(number)
}
"#;

/// Returns the file's text with a switch for each numbered mutant, and the numbers of those that cannot use a switch.
pub(super) fn with_switches<'a>(
    original: &str,
    mutants: impl IntoIterator<Item = (usize, &'a Mutant)>,
) -> (String, Vec<usize>) {
    let bodies = bodies(original);
    let mut branches = vec![String::new(); bodies.len()];
    let mut unswitched = Vec::new();
    for (number, mutant) in mutants {
        let mutated = |(index, body)| Some((index, mutated_body(original, body, mutant)?));
        match bodies.iter().enumerate().find_map(mutated) {
            Some((index, mutated)) => {
                branches[index].push_str(&format!("if crate::{MODULE}::is({number}) {{\n{mutated}}} else "));
            }
            None => unswitched.push(number),
        }
    }
    let mut text = String::new();
    let mut copied = 0;
    for (body, branches) in bodies.into_iter().zip(branches).filter(|(_, branches)| !branches.is_empty()) {
        text.push_str(&original[copied..body.start]);
        text.push_str(&format!("{branches}{{\n{}}}\n", &original[body.clone()]));
        copied = body.end;
    }
    text.push_str(&original[copied..]);
    (text, unswitched)
}

/// Returns the mutated body, if the whole change lies within this body. The change may include the closing brace.
fn mutated_body(original: &str, body: &Range<usize>, mutant: &Mutant) -> Option<String> {
    let start = original.find(&mutant.find)?;
    let brace = original[body.end..].find('}')?;
    let whole = body.start..body.end + brace + 1;
    let is_within = whole.start <= start && start + mutant.find.len() <= whole.end;
    let changed = is_within.then(|| original[whole].replacen(&mutant.find, &mutant.replace, 1))?;
    changed.strip_suffix('}').map(|body| format!("{}\n", body.trim_end()))
}

/// Returns the byte range of each function body, in file order. A nested function is part of the enclosing body.
fn bodies(text: &str) -> Vec<Range<usize>> {
    let mut next = 0;
    let lines: Vec<(usize, &str)> = text
        .split_inclusive('\n')
        .map(|line| {
            let start = next;
            next += line.len();
            (start, line.trim_end())
        })
        .collect();
    let mut bodies: Vec<Range<usize>> = Vec::new();
    for head in (0..lines.len()).filter(|index| starts_function(lines[*index].1)) {
        let is_outside = bodies.last().is_none_or(|last| last.end <= lines[head].0);
        bodies.extend(body(&lines[head..]).filter(|_| is_outside));
    }
    bodies
}

/// Returns the body of the function that starts on the first line.
fn body(lines: &[(usize, &str)]) -> Option<Range<usize>> {
    let depth = indentation(lines.first()?.1);
    let mut outer = lines.iter().enumerate().filter(|(_, (_, line))| !line.is_empty() && indentation(line) == depth);
    let (opening, (_, line)) = outer.find(|(_, (_, line))| line.ends_with(['{', '}', ';']))?;
    let (_, (end, closing)) = outer.next()?;
    let (start, _) = lines.get(opening + 1)?;
    (line.ends_with('{') && closing.trim_start() == "}").then_some(*start..*end)
}

/// Returns whether a function starts on this line. A `const fn` is excluded, because it cannot read the switch.
fn starts_function(line: &str) -> bool {
    let mut words = line.trim_start().split(' ').skip_while(|word| word.starts_with("pub") || word.ends_with(')'));
    words.next() == Some("fn")
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    const FILE: &str = "\
use x;

impl A {
    pub(in crate::b) fn one(&self) -> u8 {
        if true {
            return 1;
        }
        2
    }

    fn two<T>(
        self,
        t: T,
    ) -> u8
    where
        T: Copy,
    {
        fn within() {
            inner();
        }

        three()
    }

    const fn four() -> u8 {
        5
    }

    fn empty() {}
}
";

    fn mutant(find: &str, replace: &str) -> Mutant {
        let (find, replace) = (find.to_owned(), replace.to_owned());
        Mutant { name: String::new(), file: PathBuf::new(), find, replace }
    }

    #[test]
    fn adds_one_switched_body_per_mutant() {
        let mutants = [mutant("return 1;", "return 9;"), mutant("        2\n    }", "        3\n    }")];
        let (text, unswitched) = with_switches(FILE, mutants.iter().enumerate());
        let expected = "\
    pub(in crate::b) fn one(&self) -> u8 {
if crate::mutant::is(0) {
        if true {
            return 9;
        }
        2
} else if crate::mutant::is(1) {
        if true {
            return 1;
        }
        3
} else {
        if true {
            return 1;
        }
        2
}
    }
";
        assert_eq!(unswitched, [1; 0]);
        assert!(text.contains(expected), "{text}");
        let rest = FILE.find("    }\n\n    fn two").unwrap();
        assert!(text.ends_with(&FILE[rest..]), "{text}");
    }

    #[test]
    fn finds_function_bodies_by_indentation() {
        let bodies: Vec<&str> = bodies(FILE).into_iter().map(|body| &FILE[body]).collect();
        assert_eq!(bodies.len(), 2, "{bodies:?}");
        assert!(bodies[0].starts_with("        if true") && bodies[0].ends_with("        2\n"), "{}", bodies[0]);
        assert!(bodies[1].starts_with("        fn within") && bodies[1].ends_with("three()\n"), "{}", bodies[1]);
    }

    #[test]
    fn switches_only_changes_within_one_function_body() {
        let cases = [
            ("the signature", "one(&self) -> u8", 1),
            ("past the closing brace", "2\n    }\n\n", 1),
            ("a const fn", "5", 1),
            ("outside any function", "use x;", 1),
            ("a nested function", "inner();", 0),
            ("the closing brace", "2\n    }", 0),
        ];
        for (case, find, expected) in cases {
            let mutants = [mutant(find, "}")];
            assert_eq!(with_switches(FILE, mutants.iter().enumerate()).1.len(), expected, "{case}");
        }
    }

    #[test]
    fn generated_module_reads_the_selector_variable() {
        assert!(SOURCE.contains(&format!("\"{VARIABLE}\"")));
    }
}
