//! The rules for headers, beyond their JSON types.

use super::{
    BODY_BYTES_MAX, Chunk, DataHeader, Header, IndexPage, Manifest, OBJECT_BYTES_MAX, ObjectKind, ObjectRef,
    PREFIX_BYTES, PointId,
};

impl Header for Manifest {
    const KIND: ObjectKind = ObjectKind::Manifest;

    fn check(&self) -> Result<(), String> {
        if PointId::parse(&self.id.key()) != Some(self.id) {
            return Err("its time is before 1970".to_owned());
        }
        if let Some(pair) = self.topics.windows(2).find(|pair| pair[0].name >= pair[1].name) {
            return Err(format!("topic {} is out of order", pair[1].name));
        }
        for topic in &self.topics {
            if let Some(it) = topic.partitions.iter().find(|it| !(0..=it.end).contains(&it.start)) {
                return Err(format!(
                    "a partition of {} has the offsets {}..{}",
                    topic.name, it.start, it.end
                ));
            }
        }
        self.pages.iter().try_for_each(|page| check_size(&page.object))
    }
}

impl Header for IndexPage {
    const KIND: ObjectKind = ObjectKind::IndexPage;

    fn check(&self) -> Result<(), String> {
        self.objects.iter().try_for_each(|it| {
            check_size(&it.object)?;
            match it.object.bytes.checked_sub(it.body_at.into()) {
                Some(body_bytes) if it.body_at as usize >= PREFIX_BYTES => {
                    check_chunks(&it.chunks, body_bytes)
                }
                _ => Err(format!("it puts a body at byte {} of {}", it.body_at, it.object.bytes)),
            }
        })
    }
}

impl Header for DataHeader {
    const KIND: ObjectKind = ObjectKind::Data;

    fn check(&self) -> Result<(), String> {
        check_chunks(self.chunks.iter().map(|it| &it.chunk), BODY_BYTES_MAX as u64)
    }
}

fn check_size(object: &ObjectRef) -> Result<(), String> {
    if (PREFIX_BYTES as u64..=OBJECT_BYTES_MAX).contains(&object.bytes) {
        return Ok(());
    }
    Err(format!("it refers to an object of {} bytes", object.bytes))
}

/// Chunks do not overlap, so reading all of them takes no more memory or time than the body does.
fn check_chunks<'a>(chunks: impl IntoIterator<Item = &'a Chunk>, body_bytes: u64) -> Result<(), String> {
    let mut position = 0;
    for chunk in chunks {
        let span = chunk.span();
        if !(0..=chunk.to).contains(&chunk.from) || span.start < position || span.end > body_bytes {
            return Err(format!(
                "it has an invalid chunk: offsets {}..{}, bytes {span:?}",
                chunk.from, chunk.to
            ));
        }
        position = span.end;
    }
    Ok(())
}
