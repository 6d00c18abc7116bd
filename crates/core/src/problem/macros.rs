//! The macros for problems. Those that log expand in the caller, so that its module is the target of the log event.

/// Logs a finding at the level of its severity, with any further fields. The calling crate must depend on
/// `tracing`.
#[macro_export]
macro_rules! log_finding {
    (@at $level:ident, $finding:ident $(, $($fields:tt)+)?) => {
        ::tracing::$level!(
            code = $crate::problem::logged::code($finding),
            subject = (!$finding.subject.is_relay()).then(|| $finding.subject.to_string()),
            $($($fields)+,)?
            reason = $finding.cause.as_ref().map(ToString::to_string),
            remedy = (!$finding.hint.is_empty()).then(|| $finding.hint.to_string()),
            "{}",
            $finding.what
        )
    };
    ($finding:expr $(, $($fields:tt)+)?) => {{
        use $crate::severity::Severity;
        let finding: &$crate::problem::finding::Finding = $finding;
        match finding.severity() {
            Severity::Error => $crate::log_finding!(@at error, finding $(, $($fields)+)?),
            Severity::Warning => $crate::log_finding!(@at warn, finding $(, $($fields)+)?),
            Severity::Note => $crate::log_finding!(@at info, finding $(, $($fields)+)?),
        }
    }};
}

/// Logs a finding with any further fields, and shows it for a [`Lifetime`](crate::problem::lasting::Lifetime).
#[macro_export]
macro_rules! raise {
    ($finding:expr, $lifetime:expr $(, $($fields:tt)+)?) => {{
        let finding = $finding;
        $crate::log_finding!(&finding $(, $($fields)+)?);
        $crate::problem::lasting::show(finding, $lifetime);
    }};
}

/// Makes an error of a type with the method `fn problem(&self) -> Problem`. It is displayed as that problem, and
/// converts into it.
#[macro_export]
macro_rules! error_with_problem {
    ($error:ty) => {
        impl ::std::fmt::Display for $error {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                ::std::fmt::Display::fmt(&self.problem(), f)
            }
        }

        impl ::std::error::Error for $error {}

        impl From<&$error> for $crate::problem::Problem {
            fn from(error: &$error) -> Self {
                error.problem()
            }
        }

        impl From<$error> for $crate::problem::Problem {
            fn from(error: $error) -> Self {
                error.problem()
            }
        }
    };
}
