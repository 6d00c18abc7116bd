//! `walpost contract check`: checks a contract directory offline.

use std::path::Path;

use serde::Serialize;

use walpost_core::problem::Problem;
use walpost_core::problem::subject::Subject;
use walpost_events::contract::{Contracts, FileProblem, Files, SAMPLES};

use super::dlq::printable_problem;
use super::{Outcome, counted};
use crate::config::contract_files;
use crate::exit::{CommandError, Exit};
use crate::output;

/// One line of `--json`.
#[derive(Serialize)]
struct Line<'a> {
    file: &'a str,
    code: &'a str,
    message: &'a str,
}

/// Compiles the schemas, validates the samples, and reports breaking changes. `against` is an earlier copy of the
/// directory.
pub(crate) fn check_contracts(directory: &Path, against: Option<&Path>, is_json: bool) -> Outcome {
    let files = read(directory)?;
    let released = against.map(compile_released).transpose()?;
    let contracts = Contracts::compile(&files);
    let problems = match &contracts {
        Ok(contracts) => {
            let changes = released.iter().flat_map(|released| contracts.check_against(released));
            contracts.check(&files).into_iter().chain(changes).collect()
        }
        Err(problems) => problems.clone(),
    };
    for problem in &problems {
        print(directory, problem, is_json);
    }
    match contracts.ok().filter(|_| problems.is_empty()) {
        _ if is_json => {}
        Some(contracts) => {
            let samples = files.keys().filter(|file| file.starts_with(SAMPLES)).count();
            let (schemas, samples) = (counted(contracts.count() as u64, "schema"), counted(samples as u64, "sample"));
            report!("check passed: {schemas} and {samples}");
        }
        None => report!("check failed: {} found", counted(problems.len() as u64, "problem")),
    }
    Ok(if problems.is_empty() { Exit::Success } else { Exit::Findings })
}

fn read(directory: &Path) -> Result<Files, CommandError> {
    contract_files::read(directory).map_err(|problem| CommandError::usage(printable_problem(problem)))
}

fn compile_released(directory: &Path) -> Result<Contracts, CommandError> {
    Contracts::compile(&read(directory)?).map_err(|problems| {
        CommandError::of_all(Exit::Usage, problems.iter().take(1).map(|problem| located(directory, problem)))
    })
}

fn located(directory: &Path, problem: &FileProblem) -> Problem {
    let path = directory.join(&problem.file);
    printable_problem(problem.problem.clone().about(Subject::other(path.display())))
}

fn print(directory: &Path, problem: &FileProblem, is_json: bool) {
    if is_json {
        let code = problem.problem.code.name();
        let message = &problem.problem.without_code();
        let file = &directory.join(&problem.file).display().to_string();
        say!("{}", serde_json::to_string(&Line { file, code, message }).unwrap_or_default());
    } else {
        output::report_problem(&output::ProblemLines::new("error", located(directory, problem)));
    }
}
