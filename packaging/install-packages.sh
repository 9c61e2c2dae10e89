#!/bin/sh
# Installs ottla from the .crate files that `cargo package` writes. It needs no checkout.
# Usage: sh install-packages.sh DIRECTORY [options of `cargo install`]
set -eu

fail() {
    echo "$1" >&2
    exit 2
}

[ -d "${1-}" ] || fail "Usage: sh $0 DIRECTORY [options of cargo install], where DIRECTORY has the .crate files"
packages=$1
shift

name=
for file in "$packages"/ottla-[0-9]*.crate; do
    [ -f "$file" ] || fail "$packages has no ottla-VERSION.crate: run cargo package --no-verify"
    [ -z "$name" ] || fail "$packages has several versions of ottla: keep only one"
    name=$(basename "$file" .crate)
done

source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
trap 'exit 130' INT TERM
tar -xzf "$packages/$name.crate" -C "$source"

# Without these patches, Cargo looks for the inner crates in the registry.
for crate in $(sed -n 's/^name = "\(ottla-.*\)"$/\1/p' "$source/$name/Cargo.lock"); do
    inner=$crate-${name#ottla-}
    [ -f "$packages/$inner.crate" ] || fail "$packages/$inner.crate is missing: run cargo package --no-verify"
    tar -xzf "$packages/$inner.crate" -C "$source"
    set -- "$@" --config "patch.crates-io.$crate.path='$source/$inner'"
done
"${CARGO:-cargo}" install --locked --path "$source/$name" "$@"
