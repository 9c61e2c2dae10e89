//! Writes the first inputs of a fuzz target, for `cargo dev fuzz`.

use std::fs;
use std::path::{Path, PathBuf};

use ottla::wire::batch::batches;
use ottla::wire::compress::{Codec, plain};
use ottla::wire::records::Records;
use ottla_dev::process::root;

#[derive(clap::Args)]
pub(crate) struct Args {
    target: String,
    corpus: PathBuf,
}

/// Returns true if the seeds were written.
pub(crate) fn run(args: &Args) -> bool {
    plant_seeds(&args.target, &args.corpus).inspect_err(|e| println!("seeds of {}: {e}", args.target)).is_ok()
}

/// Real input to begin with, out of the fixtures that Kafka wrote, in the form that the target takes it.
fn plant_seeds(name: &str, corpus: &Path) -> std::io::Result<()> {
    let fixtures = root().join("tests/fixtures");
    let mut seeds = Vec::new();
    match name {
        "record_batch" => {
            for bytes in files(&fixtures.join("batches"), "bin")? {
                seeds.push([&[1, 0][..], &bytes].concat());
            }
        }
        "decompress" => {
            for bytes in files(&fixtures.join("batches"), "bin")? {
                for batch in batches(&bytes).flatten() {
                    let codec = (batch.header().attributes() & 7) as u8;
                    seeds.push([&[codec][..], batch.payload()].concat());
                }
            }
        }
        "key_store" => {
            for extension in ["p12", "jks", "pem", "key"] {
                for bytes in files(&fixtures.join("tls"), extension)? {
                    seeds.extend([0, 1].map(|mode| [&[mode][..], &bytes].concat()));
                }
            }
        }
        "principal_rules" => {
            seeds.push(b"RULE:^CN=(\\w+),OU=(?<unit>.*?)$/$1@${unit}/L,DEFAULT\nCN=a,OU=b".to_vec());
            seeds.push(b"\x30\x0c\x31\x0a\x30\x08\x06\x03\x55\x04\x03\x0c\x01a".to_vec());
        }
        "oauth_token" => {
            let token = "eyJhbGciOiJSUzI1NiIsImtpZCI6InJzYSJ9.eyJzdWIiOiJhIn0.c2ln";
            let message = format!("n,a=a,\x01auth=Bearer {token}\x01key=value\x01\x01");
            let claims = r#"{"iss":"i","aud":["a"],"sub":"s","scope":"x","iat":1,"nbf":1,"exp":1800000000}"#;
            let keys = r#"{"keys":[{"kty":"EC","crv":"P-521","x":"AQ","y":"Ag","use":"sig","alg":"ES512"}]}"#;
            seeds.extend([token, &message, claims, keys].map(|seed| seed.as_bytes().to_vec()));
        }
        "metadata_record" => {
            for bytes in files(&fixtures.join("metadata-log"), "log")? {
                records(&bytes, |_key, value| seeds.extend(value.map(<[u8]>::to_vec)));
            }
        }
        "coordinator_log" => {
            for bytes in files(&fixtures.join("consumer-offsets"), "log")? {
                let mut log = vec![0];
                records(&bytes, |key, value| {
                    let (key, has_value) = (key.unwrap_or_default(), u8::from(value.is_some()));
                    let value = value.unwrap_or_default();
                    let [high, low] = (value.len() as u16).to_be_bytes();
                    log.extend([key.len() as u8, has_value, high, low]);
                    log.extend([key, value].concat());
                });
                seeds.push(log);
            }
        }
        "producer_snapshot" => {
            // Version, checksum and count lead a snapshot; the target makes them itself.
            const HEADER_BYTES: usize = 10;
            for bytes in files(&fixtures.join("kafka-data/clean/fixture-0"), "snapshot")? {
                seeds.push(bytes[HEADER_BYTES..].to_vec());
            }
        }
        "backup_object" => {
            for (kind, directory) in (0..).zip(["points", "index", "data"]) {
                for file in fs::read_dir(fixtures.join("backup-1").join(directory))? {
                    let object = fs::read(file?.path())?;
                    let length = u32::from_be_bytes([object[12], object[13], object[14], object[15]]);
                    let ((header, body), mut buffer) = (object[20..].split_at(length as usize), Vec::new());
                    let json =
                        plain(Codec::Zstd, header, 1 << 20, &mut buffer).map_err(std::io::Error::other)?;
                    seeds.push([&[kind][..], json, &[0], body].concat());
                    seeds.push(object);
                }
            }
        }
        "jaas" => seeds.push(b"KafkaServer { /* c */ a.B required k=\"v\\101${p}\" l=w; // d\n};".to_vec()),
        "sasl_messages" => {
            seeds.push(b"a\0a\0b".to_vec());
            seeds.push(b"n,a=a,n=a,r=x,tokenauth=false\nc=biws,r=x,p=AAAA".to_vec());
            seeds.push(b"r=x,s=AAAA,i=4096\nv=AAAA".to_vec());
        }
        "avro" => seeds = files(&fixtures.join("schema-fuzz"), "avro-seed")?,
        "json_schema" => seeds = files(&fixtures.join("schema-fuzz"), "json-seed")?,
        "protobuf" | "protobuf_descriptor" => seeds = files(&fixtures.join("schema-fuzz"), "protobuf-seed")?,
        // The others find their way from nothing.
        _ => {}
    }
    fs::create_dir_all(corpus)?;
    for (n, seed) in seeds.iter().enumerate() {
        fs::write(corpus.join(format!("fixture-{n}")), seed)?;
    }
    Ok(())
}

fn files(dir: &Path, extension: &str) -> std::io::Result<Vec<Vec<u8>>> {
    let mut found = Vec::new();
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        if path.extension().is_some_and(|of| of == extension) {
            found.push(fs::read(path)?);
        }
    }
    Ok(found)
}

fn records(log: &[u8], mut each: impl FnMut(Option<&[u8]>, Option<&[u8]>)) {
    for batch in batches(log).flatten() {
        for record in Records::new(batch.payload(), batch.header().records_count()).flatten() {
            each(record.key, record.value);
        }
    }
}
