//! Classes of service: their JSON forms, and the requests that create, show and change them.

use hedgerow_protocol::{ClassEdit, ClassRecord, DiskEdit, Policy, TenancyReply, TenancyRequest};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Qos, QosChange, unexpected};
use crate::{AdminClient, AdminError, ErrorCode, HasPolicy as _, with_policy_fields};

/// A named set of disk settings. A disk copies them, so a change leaves existing disks as they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Class {
    /// Its name.
    pub name: String,
    /// Free text for people.
    pub description: String,
    /// Whether it is gold, silver or bronze, which cannot be changed or deleted.
    pub built_in: bool,
    /// The policy of its disks.
    #[schema(value_type = crate::schema::Policy)]
    pub policy: Policy,
    /// The codec of new writes, if `policy` compresses them.
    #[schema(value_type = crate::schema::Codec)]
    pub codec: hedgerow_protocol::Codec,
    /// The scheme of erasure coding; `null` if that is off.
    #[schema(value_type = Option<crate::schema::ErasureScheme>)]
    pub erasure: Option<hedgerow_env::Scheme>,
    /// Copies are coded once they are this old; `null` without a scheme.
    pub erasure_after_seconds: Option<u32>,
    /// The limits of each of its disks.
    pub qos: Qos,
    /// A change is conditional on this and on the revision.
    #[serde(skip)]
    nonce: u64,
    #[serde(skip)]
    revision: u64,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl From<ClassRecord> for Class {
    fn from(record: ClassRecord) -> Self {
        Self {
            etag: crate::etag::class(&record),
            built_in: ClassRecord::built_in_named(&record.name).is_some(),
            codec: record.codec(),
            erasure: record.erasure().map(|it| it.scheme),
            erasure_after_seconds: record.erasure().map(|it| it.after_seconds),
            name: record.name,
            description: record.description,
            policy: record.policy,
            qos: record.qos.into(),
            nonce: record.nonce,
            revision: record.revision,
        }
    }
}

with_policy_fields! {
    all,
    /// A class to be created. What is not given is as for a disk without a class.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct NewClass {
        /// Its name.
        #[schema(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "database")]
        pub name: String,
        /// Free text for people, at most 1,024 bytes.
        #[serde(default)]
        #[schema(max_length = 1024)]
        pub description: String,
        /// The limits of each of its disks.
        #[serde(default)]
        pub qos: QosChange,
    }
}

with_policy_fields! {
    all,
    /// The settings of a class that are to change.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct ClassChange {
        /// Free text for people, at most 1,024 bytes.
        #[schema(max_length = 1024)]
        pub description: Option<String>,
        /// The limits of each of its disks.
        #[serde(default)]
        pub qos: QosChange,
    }
}

impl From<ClassChange> for ClassEdit {
    fn from(change: ClassChange) -> Self {
        let edit = change.policy().added_to(DiskEdit::default());
        Self {
            description: change.description,
            policy: edit.policy,
            qos: change.qos.into(),
            extensions: edit.extensions,
        }
    }
}

impl AdminClient {
    /// Creates a class. A repeat with the same `nonce` returns the class made first.
    ///
    /// # Errors
    /// `Exists`, `Invalid`, `NeedsUpgrade`, or no answer.
    pub async fn create_class(
        &self,
        class: NewClass,
        nonce: Option<u64>,
    ) -> Result<Class, AdminError> {
        let policy = class.policy();
        policy.check()?;
        let edit = ClassEdit::from(ClassChange {
            description: Some(class.description),
            qos: class.qos,
            ..ClassChange::from_policy(policy)
        });
        let (nonce, name) = (self.nonce_or_drawn(nonce), class.name);
        let request = TenancyRequest::CreateClass { nonce, name, edit };
        self.one_class(request).await
    }

    /// Gold, silver and bronze, then the other classes by name.
    ///
    /// # Errors
    /// No answer.
    pub async fn list_classes(&self) -> Result<Vec<Class>, AdminError> {
        match self.call_tenancy(TenancyRequest::ListClasses).await? {
            TenancyReply::Classes(classes) => Ok(classes.into_iter().map(Into::into).collect()),
            other => Err(unexpected(other)),
        }
    }

    /// The class of this name.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn show_class(&self, name: &str) -> Result<Class, AdminError> {
        let mut classes = self.list_classes().await?.into_iter();
        classes.find(|class| class.name == name).ok_or_else(|| {
            let message =
                format!("no class is called {name:?} (CLI: `hedgerow class list` shows them)");
            AdminError::new(ErrorCode::NotFound, message)
        })
    }

    /// Changes a class that has not changed since `seen` was read.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `Protected` if it is built in, `Unavailable` when it has changed, or
    /// no answer.
    pub async fn change_class(
        &self,
        seen: &Class,
        change: ClassChange,
    ) -> Result<Class, AdminError> {
        change.policy().check()?;
        let request = TenancyRequest::SetClass {
            name: seen.name.clone(),
            nonce: seen.nonce,
            revision: seen.revision,
            edit: change.into(),
        };
        self.one_class(request).await
    }

    /// Deletes a class; its disks keep their settings. Succeeds if it is already gone.
    ///
    /// # Errors
    /// `Protected` if it is built in, or no answer.
    pub async fn delete_class(&self, seen: &Class) -> Result<(), AdminError> {
        let (name, nonce) = (seen.name.clone(), seen.nonce);
        let request = TenancyRequest::DeleteClass { name, nonce };
        self.call_tenancy(request).await.map(drop)
    }

    async fn one_class(&self, request: TenancyRequest) -> Result<Class, AdminError> {
        match self.call_tenancy(request).await? {
            TenancyReply::Class(record) => Ok((*record).into()),
            other => Err(unexpected(other)),
        }
    }
}
