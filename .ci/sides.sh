# shellcheck shell=bash
# The *sides* of `.ci/compat` and `.ci/beside`: one workspace for the tree and one for a release,
# which share a target folder. Source this file in the root of the repository.

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
export CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_CODEGEN_UNITS=16
work=$CARGO_TARGET_DIR/compat
built=$CARGO_TARGET_DIR/debug

fail() {
    echo "${0##*/}: $*" >&2
    exit 1
}

# extract RELEASE FOLDER: the files of a release, with the tree's versions of all dependencies.
extract() {
    git cat-file -e "$1^{commit}" 2>/dev/null ||
        fail "the history lacks the release $1: run \`git fetch --unshallow\`, or check out with" \
            "\`fetch-depth: 0\`"
    rm -rf "$2" && mkdir -p "$2"
    git archive "$1" | tar -x -C "$2"
    cp Cargo.lock "$2/"
    sed -i 's/opt-level = 2$/opt-level = 0/' "$2/Cargo.toml"
}

# Adds the package in tests/upgrade to the workspace in a folder. Its programs read the golden files
# from the repository.
add_programs() {
    tar -cf - -C tests --exclude=upgrade/golden upgrade | tar -xf - -C "$1"
    sed -i 's|^members = \[|&"upgrade", |' "$1/Cargo.toml"
}

# lay_out RELEASE: makes both sides. The tree's is a workspace of links, in which cargo reuses what
# the tests have compiled.
lay_out() {
    local entry
    # Another script would lose its sides, so wait for its end.
    mkdir -p "$work" && exec 8>"$work/lock" && flock 8
    rm -rf "$work/tree" && mkdir -p "$work/tree"
    for entry in *; do
        case $entry in
        Cargo.toml | Cargo.lock) cp "$entry" "$work/tree/" ;;
        target) ;;
        *) ln -s "$PWD/$entry" "$work/tree/" ;;
        esac
    done
    add_programs "$work/tree"
    extract "$1" "$work/$1"
    add_programs "$work/$1"
}

# build SIDE ARGUMENT...: `--workspace` and an example give every crate the features that it has in
# the tests. So all builds of a side share their libraries, and both sides share other crates.
build() { cargo build --workspace --manifest-path "$work/$1/Cargo.toml" "${@:2}"; }
