# Common tasks; CONTRIBUTING.md explains them. Every recipe selects the whole workspace, so that all
# of them share one build of the dependencies.

# List the recipes.
default:
    @just --list

# Format the code.
fmt:
    cargo fmt --all

# Check formatting and lints.
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings

# Run the fast tests: unit tests, property tests and golden scripts.
test *filter:
    cargo test --workspace --exclude 'rollcall-*-simulated' --lib -- {{ filter }}

# Run black-box tests of a single node and the CLI.
test-node *filter:
    cargo test --workspace --test node -- {{ filter }}

# Run integration tests and fault scenarios on clusters of real processes.
test-cluster *filter:
    RUST_TEST_THREADS=5 cargo test --workspace --test integration --test scenarios -- {{ filter }}

# Run all checks required for a merge.
ci:
    .ci/run

# Run the stages required for a release. Also accepts `status`, `list` or names of stages.
ci-long *stages='outstanding':
    .ci/long {{ stages }}
