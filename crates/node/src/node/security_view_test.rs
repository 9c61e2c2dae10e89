//! Which credentials and settings are in effect while a restarted node replays its log.

use super::*;
use crate::metadata::scram::SHA_256;
use crate::metadata::test_image::image_of;
use crate::schema::metadata::{
    ConfigRecord, FeatureLevelRecord, RegisterControllerRecord, UserScramCredentialRecord,
};
use crate::types::{LeaderEpoch, Offset};

const KEY: &str = "listener.name.client.ssl.truststore.location";

/// The iteration count tells the generations of a credential apart.
fn credential(generation: i32) -> MetadataRecord {
    UserScramCredentialRecord {
        name: "node".to_owned(),
        mechanism: SHA_256,
        iterations: generation,
        ..Default::default()
    }
    .into()
}

fn image(generation: i32, offset: Offset, epoch: LeaderEpoch) -> Arc<MetadataImage> {
    let version = FeatureLevelRecord { name: METADATA_VERSION.to_owned(), feature_level: 25 };
    let setting = ConfigRecord {
        resource_type: 4,
        resource_name: "1".to_owned(),
        name: KEY.to_owned(),
        value: Some(generation.to_string()),
    };
    let mut image = image_of(&[version.into(), credential(generation), setting.into()]);
    image.set_position(offset, epoch);
    Arc::new(image)
}

fn restarted_with(stored: Arc<MetadataImage>) -> Arc<SecurityView> {
    SecurityView::new(1, Arc::default(), Arc::new(ArcSwap::from_pointee(image_of(&[credential(0)]))), stored)
}

fn password(view: &SecurityView) -> i32 {
    view.credentials.load().scram().get("node", SHA_256).unwrap().iterations
}

#[track_caller]
fn assert_generation(view: &SecurityView, generation: i32) {
    assert_eq!(password(view), generation);
    assert_eq!(view.settings().borrow().props(&ConfigResource::broker(1))[KEY], generation.to_string());
}

#[test]
fn the_view_does_not_step_back_during_the_replay() {
    let view = restarted_with(image(3, 30, 2));
    assert_generation(&view, 3);
    for replayed in [image(1, 10, 1), image(2, 29, 2), image(3, 30, 2)] {
        view.on_commit(&replayed);
        assert_generation(&view, 3);
    }
    view.on_commit(&image(4, 31, 2));
    assert_generation(&view, 4);
}

#[test]
fn a_truncated_change_is_dropped_although_the_log_is_shorter() {
    let view = restarted_with(image(3, 30, 2));
    view.on_commit(&image(2, 21, 3));
    assert_generation(&view, 2);
}

#[test]
fn the_bootstrap_users_apply_only_until_the_log_has_users() {
    let view = restarted_with(Arc::default());
    assert_eq!(password(&view), 0);
    view.on_commit(&image(1, 3, 1));
    assert_generation(&view, 1);
}

#[test]
fn the_login_of_the_node_is_accepted_only_until_the_controller_has_caught_up() {
    let (view, incarnation_id) = (restarted_with(image(1, 10, 1)), Uuid::from_u128(7));
    view.accept_node_login(incarnation_id, credential(2));
    view.on_commit(&image(1, 15, 1));
    assert_eq!(password(&view), 2);

    let mut registered = image(3, 40, 1);
    let registration = RegisterControllerRecord { controller_id: 1, incarnation_id, ..Default::default() };
    Arc::make_mut(&mut registered).apply(&registration.into(), &mut MetadataDelta::default()).unwrap();
    view.on_commit(&registered);
    assert_generation(&view, 3);
    view.accept_node_login(incarnation_id, credential(2));
    assert_generation(&view, 3);
}
