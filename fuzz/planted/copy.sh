# shellcheck shell=bash
# A patched copy of the repository, for the scripts of this folder.

work=${CARGO_TARGET_DIR:-$PWD/target}/planted
mkdir -p "$work" && work=$(cd "$work" && pwd)
export CARGO_TARGET_DIR=$work/target CHINWAG_PLANTED=1

# Makes the copy equal to the repository with this patch, if any. Files that are equal already keep
# their times, so that cargo builds no more than it must.
plant() {
    local file
    rm -rf "$work/next" && mkdir -p "$work/next" &&
        git ls-files -z | xargs -0 tar -cf - | tar -xmf - -C "$work/next" &&
        patch --quiet -p1 -d "$work/next" <"${1:-/dev/null}" || exit 2
    while IFS= read -rd '' file; do
        ! cmp -s "$work/next/$file" "$work/tree/$file" ||
            touch -r "$work/tree/$file" "$work/next/$file"
    done < <(git ls-files -z)
    rm -rf "$work/tree" && mv "$work/next" "$work/tree"
}

in_copy() { cargo "$1" --quiet --locked --manifest-path "$work/tree/Cargo.toml" "${@:2}"; }
