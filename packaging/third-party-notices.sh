#!/bin/sh
# Prints the licence notices of everything that is linked into the static binary. `cargo dev dist` and the Dockerfile use it.
# It needs a Rust toolchain and Debian's musl package.
set -eu
export LC_ALL=C
cd "$(dirname "$0")/.."
rust=$(rustc --print sysroot)/share/doc/rust

heading() {
    printf '\n======== %s ========\n\n' "$1"
}

echo "ottla includes the following software. Where a component offers a choice of licences, all of its texts are listed."

crates=$(cargo tree --locked --color never --package ottla --edges normal,no-proc-macro --prefix none --format '{p} {l}' \
    --target x86_64-unknown-linux-musl --target aarch64-unknown-linux-musl)
# A crate that is listed with a path is part of this project.
echo "$crates" | sed -e '/^$/d' -e '/ (\//d' -e 's/ (\*)$//' | sort -u | while read -r name version licence; do
    version=${version#v}
    heading "$name $version: $licence"
    echo "To download the source code, run: cargo info $name@$version"
    set -- "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-$version"
    cd "$1"
    # The Rust bindings are part of mimalloc's distribution, whose licence only the crate with the C code has.
    if [ "$name" = mimalloc ]; then cd "../libmimalloc-sys-$version"; fi
    # Subdirectories have the licences of bundled C code, such as AWS-LC, mimalloc and zstd.
    texts=$(find . -type f ! -name '*.rs' \( -ipath '*/licen[cs]e*' -o -iname 'copying*' -o -iname 'copyright*' \
        -o -iname 'notice*' \) -exec tail -v -n +1 {} +)
    case "$texts|$licence" in
        "|Apache-2.0" | "|MIT OR Apache-2.0") echo "Used under the Apache License 2.0, whose text is at the end of this file." ;;
        "|"*) echo "$name $version ($licence) has no licence file" >&2; exit 1 ;;
        *) printf '\n%s\n' "$texts" ;;
    esac
done

heading "musl"
cat /usr/share/doc/musl/copyright
heading "The Rust standard library"
sed -e 's/<[^>]*>//g' -e '/^ *$/d' -e 's/&#34;/"/g' -e "s/&#39;/'/g" -e 's/&#60;/</g' -e 's/&#62;/>/g' -e 's/&#38;/\&/g' \
    "$rust/COPYRIGHT-library.html"
heading "LLVM libunwind and compiler-rt: Apache-2.0 WITH LLVM-exception"
cat "$rust/licenses/Apache-2.0.txt" "$rust/licenses/LLVM-exception.txt"
