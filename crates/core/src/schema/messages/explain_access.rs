//! [`ExplainAccessRequest`], a private RPC: how the authorizer decides an operation, for `ottla explain access`.

/// The longest principal or resource name in a request. An ACL cannot have a longer one.
pub const NAME_BYTES_MAX: usize = i16::MAX as usize;
/// The most ALLOWs, and the most DENYs, of each [`Relation`] in a response.
pub(crate) const RELATED_MAX: usize = 5;

message! {
    /// The operation and the resource type have Kafka's codes. The host is an IP address. `claimed_groups` are the names of the groups
    /// that the principal's token is assumed to have.
    ExplainAccessRequest [0] flexible [0+] {
        principal: String, [0+];
        host: String, [0+];
        operation: i8, [0+];
        resource_type: i8, [0+];
        resource_name: String, [0+];
        claimed_groups: Vec<String>, [0+], tag 0 [0+];
    }
}

message! {
    /// The [`Basis`] of the decision, and the ACLs that bear on it in the order of their [`Relation`]. `omitted` counts further ones.
    /// `groups` has all groups of the principal, and `super_group` the one that makes it a super user, each as `Group:name`.
    ExplainAccessResponse [0] flexible [0+] {
        error_code: i16, [0+];
        basis: i8, [0+];
        allows_without_acls: bool, [0+];
        acls: Vec<RelatedAcl>, [0+];
        omitted: i32, [0+];
        groups: Vec<String>, [0+], tag 0 [0+];
        super_group: String, [0+], tag 1 [0+];
    }
}

structure! {
    /// An ACL on the resource type of the request.
    RelatedAcl {
        relation: i8, [0+];
        resource_name: String, [0+];
        pattern_type: i8, [0+];
        principal: String, [0+];
        host: String, [0+];
        operation: i8, [0+];
        permission_type: i8, [0+];
    }
}

wire_message! { request ExplainAccessRequest, key 10023, response ExplainAccessResponse }
wire_message! { response ExplainAccessResponse }

/// What decided. The numbers are sent, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    NoAuthorizer = 1,
    SuperUser = 2,
    AllowAcl = 3,
    DenyAcl = 4,
    /// The resource has no ACL, and `allow.everyone.if.no.acl.found` is set.
    DefaultAllow = 5,
    DefaultDeny = 6,
}

impl Basis {
    pub fn from_code(code: i8) -> Option<Basis> {
        use Basis::{AllowAcl, DefaultAllow, DefaultDeny, DenyAcl, NoAuthorizer, SuperUser};
        [NoAuthorizer, SuperUser, AllowAcl, DenyAcl, DefaultAllow, DefaultDeny]
            .into_iter()
            .find(|basis| *basis as i8 == code)
    }

    pub fn allows(self) -> bool {
        !matches!(self, Basis::DenyAcl | Basis::DefaultDeny)
    }
}

/// How an ACL bears on a decision. From `OtherHost` to `LiteralStar`, it would match but for that one difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    Decides = 1,
    AlsoMatches = 2,
    OtherHost = 3,
    OtherOperation = 4,
    PrincipalCase = 5,
    NameCase = 6,
    /// Its name ends with `*`, which is no wildcard there.
    LiteralStar = 7,
    /// It matches only the resource, which is enough to turn `allow.everyone.if.no.acl.found` off for it, or names a group.
    SameResource = 8,
}

impl RelatedAcl {
    pub fn is(&self, relation: Relation) -> bool {
        self.relation == relation as i8
    }
}
