# shellcheck shell=bash
# A scratch copy of the repository with a target folder of its own, for `tests/planted/run` and
# `.ci/unchanged`. Source this file in the root of the repository.

scratch=${CARGO_TARGET_DIR:-$PWD/target}/scratch
mkdir -p "$scratch/tree"
scratch=$(cd "$scratch" && pwd)

# Waits until no other process uses the copy, and keeps it until this script ends.
lock_scratch() {
    exec 9>"$scratch/lock"
    flock -n 9 || { echo "waiting for another user of $scratch" >&2 && flock 9; }
}

# with_index NAME ARGUMENT...: runs git with an index of that name in place of the repository's.
with_index() { GIT_INDEX_FILE=$scratch/$1.index git "${@:2}"; }

# Prints the id of a git tree with the present files, committed or not.
working_tree() {
    cp "$(git rev-parse --git-path index)" "$scratch/$$.index"
    with_index $$ add --all && with_index $$ write-tree && rm "$scratch/$$.index"
}

# check_out TREE: makes the copy equal to a git tree. Unchanged files keep their times, so cargo
# rebuilds only what depends on the difference.
check_out() { with_index copy --work-tree="$scratch/tree" read-tree --reset -u "$1"; }

# in_scratch COMMAND...: runs a command in the root of the copy.
in_scratch() (
    cd "$scratch/tree" || exit
    CARGO_TARGET_DIR=$scratch/target CARGO_INCREMENTAL=1 CARGO_TERM_COLOR=never exec "$@" 9>&-
)
