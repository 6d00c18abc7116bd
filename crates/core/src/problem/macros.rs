//! The macros that log a finding. They expand in the caller, so that its module is the target of the log event.

/// Logs a finding at the level of its severity, with any further fields. The calling crate must depend on
/// `tracing`.
#[macro_export]
macro_rules! log_finding {
    (@at $level:ident, $finding:ident $(, $($fields:tt)+)?) => {
        ::tracing::$level!(
            code = $finding.code.name(),
            subject = (!$finding.subject.is_empty()).then_some($finding.subject.as_str()),
            $($($fields)+,)?
            reason = $finding.cause.as_deref(),
            remedy = (!$finding.hint.is_empty()).then(|| $finding.hint.to_string()),
            "{}",
            $finding.message
        )
    };
    ($finding:expr $(, $($fields:tt)+)?) => {{
        let finding: &$crate::problem::finding::Finding = $finding;
        let _logged = $crate::problem::lasting::Logged::begin(finding);
        match finding.severity {
            $crate::diagnostics::finding::Severity::Error => $crate::log_finding!(@at error, finding $(, $($fields)+)?),
            $crate::diagnostics::finding::Severity::Warning => $crate::log_finding!(@at warn, finding $(, $($fields)+)?),
            $crate::diagnostics::finding::Severity::Note => $crate::log_finding!(@at info, finding $(, $($fields)+)?),
        }
    }};
}

/// Logs a finding with any further fields, and shows it for a [`Lifetime`].
#[macro_export]
macro_rules! raise {
    ($finding:expr, $lifetime:expr $(, $($fields:tt)+)?) => {{
        let finding = $finding;
        $crate::log_finding!(&finding $(, $($fields)+)?);
        $crate::problem::lasting::show(finding, $lifetime);
    }};
}
