//! Cargo enables only the features that the selected packages ask for, so another selection compiles the same
//! dependencies again. This package asks for all features that any test does. xtask selects it beside the packages
//! under test, and it is a default member of the workspace. `cargo xtask lint` fails if its manifest lacks a feature.
