"""Certificates and signed JWTs for one test run, created with the `openssl` command."""
import base64
import json
import subprocess
import time
from pathlib import Path

# `openssl ca` is the only command that sets a start date in every OpenSSL 3 release.
CA_CONFIG = """
[ca]
default_ca = own
[own]
database = {name}.index
new_certs_dir = .
certificate = {name}.crt
private_key = {name}.key
rand_serial = yes
default_md = sha256
unique_subject = no
copy_extensions = copy
policy = policy
[policy]
commonName = supplied
"""
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


def _openssl(directory: Path, *args: str, stdin: bytes = b"") -> bytes:
    done = subprocess.run(["openssl", *args], cwd=directory, input=stdin, capture_output=True)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class CertificateAuthority:
    def __init__(self, directory: Path, name: str) -> None:
        self.directory, self.name, self.certificate = directory, name, directory / f"{name}.crt"
        (directory / f"{name}.cnf").write_text(CA_CONFIG.format(name=name))
        (directory / f"{name}.index").touch()
        _openssl(directory, "req", "-x509", *NEW_KEY, "-keyout", f"{name}.key", "-out", f"{name}.crt", "-subj", f"/CN={name}",
                 "-addext", "keyUsage=critical,keyCertSign")

    def expire_under(self, root: CertificateAuthority) -> None:
        """Replaces this CA's certificate with an expired one that `root` has issued."""
        _openssl(self.directory, "req", "-new", "-key", f"{self.name}.key", "-subj", f"/CN={self.name}", "-out", f"{self.name}.csr",
                 "-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=critical,keyCertSign")
        _openssl(self.directory, "ca", "-batch", "-notext", "-config", f"{root.name}.cnf", "-in", f"{self.name}.csr",
                 "-startdate", "20200101000000Z", "-enddate", "20210101000000Z", "-out", f"{self.name}.crt")

    def issue(self, file: str, common_name: str, alternative_name: str, expired: bool = False) -> Path:
        """Returns a PEM file with a new key and its certificate."""
        request = _openssl(self.directory, "req", "-new", *NEW_KEY, "-keyout", file, "-subj", f"/CN={common_name}",
                           "-addext", f"subjectAltName={alternative_name}")
        (self.directory / f"{file}.csr").write_bytes(request)
        end = ("-enddate", "20210101000000Z") if expired else ("-days", "2")
        certificate = _openssl(self.directory, "ca", "-batch", "-notext", "-config", f"{self.name}.cnf", "-in", f"{file}.csr",
                               "-startdate", "20200101000000Z", *end)
        path = self.directory / file
        path.write_bytes(path.read_bytes() + certificate)
        return path


class TokenIssuer:
    """An OAuth provider whose key set is a file."""

    ISSUER, AUDIENCE = "https://issuer.test", "kafka"

    def __init__(self, directory: Path) -> None:
        self.directory, self.jwks = directory, directory / "jwks.json"
        _openssl(directory, "genrsa", "-out", "issuer.key", "2048")
        modulus = _openssl(directory, "rsa", "-in", "issuer.key", "-noout", "-modulus").decode().strip().removeprefix("Modulus=")
        key = {"kty": "RSA", "kid": "one", "use": "sig", "alg": "RS256", "n": _base64url(bytes.fromhex(modulus)), "e": "AQAB"}
        self.jwks.write_text(json.dumps({"keys": [key]}))

    def issue(self, file: str, subject: str, expires_in_seconds: int, **more: str) -> Path:
        """Returns a file with a JWT. `more` adds or replaces claims."""
        expiry = int(time.time()) + expires_in_seconds
        claims = {"iss": self.ISSUER, "aud": self.AUDIENCE, "sub": subject, "iat": expiry - 7200, "exp": expiry, **more}
        signed = ".".join(_base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "one", "typ": "JWT"}, claims))
        signature = _openssl(self.directory, "dgst", "-sha256", "-sign", "issuer.key", stdin=signed.encode())
        path = self.directory / file
        path.write_text(f"{signed}.{_base64url(signature)}")
        return path
