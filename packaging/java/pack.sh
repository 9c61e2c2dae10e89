#!/bin/sh
# Builds OUT_DIR/ottla-VERSION.jar with the given binaries, and prints its path. It needs a JDK and Maven.
set -eu
usage() {
    echo "usage: pack.sh OUT_DIR [--notices FILE] [x86_64=BINARY] [aarch64=BINARY]" >&2
    exit 2
}
[ $# -ge 1 ] || usage
out=$1
shift
here=$(dirname "$0")
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$here/../../Cargo.toml" | head -n 1)

build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
trap 'exit 1' HUP INT TERM
cp -R "$here/src" "$build"
sed "s/>0-SNAPSHOT</>$version</" "$here/pom.xml" > "$build/pom.xml"
resources=$build/src/main/resources
mkdir -p "$resources/META-INF"
cp "$here/../../LICENSE" "$resources/META-INF"

while [ $# -gt 0 ]; do
    case $1 in
        --notices)
            [ $# -ge 2 ] || usage
            shift
            cp "$1" "$resources/META-INF/THIRD-PARTY-NOTICES"
            ;;
        x86_64=* | aarch64=*)
            platform=$resources/ottla/linux-${1%%=*}
            mkdir -p "$platform"
            cp "${1#*=}" "$platform/ottla"
            # The digest names the extracted file, so that a JVM finds it without reading the binary.
            (cd "$platform" && sha256sum ottla > ottla.sha256)
            ;;
        *) usage ;;
    esac
    shift
done

mvn --quiet --batch-mode --file "$build/pom.xml" compiler:compile resources:resources jar:jar >&2
mkdir -p "$out"
cp "$build/target/ottla-$version.jar" "$out"
echo "$out/ottla-$version.jar"
