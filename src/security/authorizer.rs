//! Kafka's StandardAuthorizer.
#![allow(unused_variables)] // SKELETON

use std::net::IpAddr;
use std::sync::Arc;

use super::acl::{Operation, Resource, ResourceType};
use super::audit::AuditLog;
use super::{Principal, SecurityConfigError};
use crate::config::Layers;
use crate::metadata::MetadataImage;

/// The request on whose behalf an operation is authorized.
#[derive(Clone, Copy)]
pub(crate) struct AuthorizationContext<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) address: IpAddr,
    pub(crate) api_key: i16,
    pub(crate) listener: &'a str,
    pub(crate) client_id: &'a str,
}

/// Whether a denial is worth logging.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// A denial fails the request or a part of it.
    Enforce,
    /// A denial only filters a list or rules out a shortcut.
    Filter,
}

pub(crate) struct Authorizer {}

impl Authorizer {
    /// `None` if `authorizer.class.name` is empty.
    pub(crate) fn from_config(
        layers: &Layers,
        audit: AuditLog,
    ) -> Result<Option<Arc<Authorizer>>, SecurityConfigError> {
        Ok(None)
    }

    /// Takes the ACLs of `image`. It is called for every metadata change.
    pub(crate) fn update(&self, image: &MetadataImage) {}

    /// The node has caught up with the metadata log. Until then only super users are allowed anything.
    pub(crate) fn set_loaded(&self) {}

    pub(crate) fn authorize(
        &self,
        context: AuthorizationContext<'_>,
        operation: Operation,
        resource: Resource<'_>,
        purpose: Purpose,
    ) -> bool {
        false
    }

    /// True if the operation is allowed on at least one resource of this type.
    pub(crate) fn authorize_any(
        &self,
        context: AuthorizationContext<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        false
    }
}
