//! Whether the process of a broker is gone, which nobody needs to wait for to be silent.

use std::sync::Arc;

use crate::client::is_gone;
use crate::env::Net;
use crate::metadata::MetadataImage;
use crate::types::{BrokerEpoch, NodeId};

/// The question to a broker's `listener`, the one that brokers use among themselves: where others are for may be a place that
/// only clients know, such as their own `localhost`, and who refuses there says nothing. `None` if the broker is not
/// registered in this epoch, or fenced already, or has no such listener among several. The answer is true only where the
/// system there says that nobody listens.
pub fn suspect(
    net: &Arc<dyn Net>,
    image: &MetadataImage,
    (id, epoch): (NodeId, BrokerEpoch),
    listener: &str,
) -> Option<impl Future<Output = bool> + Send + use<>> {
    let broker = image.brokers().get(id).filter(|broker| broker.epoch == epoch && !broker.fenced)?;
    let endpoint = match &*broker.endpoints {
        [only] => only,
        _several => broker.endpoint(listener)?,
    };
    let (net, host, port) = (Arc::clone(net), Arc::clone(&endpoint.host), endpoint.port);
    Some(async move { is_gone(&*net, &host, port).await })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::Env;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{BrokerEndpoint, RegisterBrokerRecord};

    #[tokio::test]
    async fn a_broker_is_asked_where_brokers_find_each_other() {
        let net = Env::os().net;
        let listener = net.listen("127.0.0.1", 0).await.unwrap();
        let open = listener.local_addr().unwrap().port();
        // Nobody gets this one by asking for any that is free.
        let closed = 1;
        let asked = |ports: &[(&str, u16)]| {
            let endpoint = |(name, port): &(&str, u16)| BrokerEndpoint {
                name: (*name).to_owned(),
                host: "127.0.0.1".to_owned(),
                port: *port,
                security_protocol: 0,
            };
            let record = RegisterBrokerRecord {
                broker_id: 1,
                broker_epoch: 5,
                end_points: ports.iter().map(endpoint).collect(),
                fenced: false,
                ..RegisterBrokerRecord::default()
            };
            suspect(&net, &image_of(&[record.into()]), (1, 5), "INTERNAL")
        };
        // Clients on the broker's machine find it at this port; there is nothing on the controller's.
        assert!(!asked(&[("EXTERNAL", closed), ("INTERNAL", open)]).unwrap().await);
        assert!(asked(&[("EXTERNAL", open), ("INTERNAL", closed)]).unwrap().await);
        assert!(asked(&[("PLAINTEXT", closed)]).unwrap().await);
        assert!(asked(&[("EXTERNAL", closed), ("OTHER", closed)]).is_none());
    }
}
