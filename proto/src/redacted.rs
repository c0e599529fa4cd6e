//! `Debug` for the messages that contain keys or passwords, so that logs never show these.

use std::fmt;

use crate::internal::{
    BuildOrders, LogForwarder, ServedCertificate, StoreKeysRequest, TicketKey, WebhookRequest,
};
use crate::v1::{
    AddCertificateRequest, AddChannelRequest, AddChannelResponse, AddProviderRequest,
    AddRegistryRequest, AddUserResponse, BackupSource, BucketKeys, DnsProvider, ExchangeRequest,
    ExportClusterKeyResponse, GetConfigFileResponse, GetGitResponse, IssuedToken, LogCollector,
    OpenDashboardResponse, RedeemRequest, ResourceCredentials, RotateSecretResponse,
    SetBucketResponse, SetConfigFileRequest, SetMailServerRequest,
};
use crate::{
    internal::{IngressOrder, SignInRoute},
    v1::{AccessLink, EnablePreviewsRequest},
};

/// Implements `Debug` with at most one field that is not secret.
macro_rules! debug_only {
    ($message:ident $(. $field:ident)?) => {
        impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($field), &self.$field))?
                    .finish_non_exhaustive()
            }
        }
    };
}

debug_only!(AddCertificateRequest.name);
debug_only!(AddChannelRequest.scope);
debug_only!(DnsProvider.name);
debug_only!(AddChannelResponse.channel);
debug_only!(AddProviderRequest.provider);
debug_only!(AddRegistryRequest.server);
debug_only!(AddUserResponse.name);
debug_only!(BackupSource.location);
debug_only!(BucketKeys.access_key_id);
debug_only!(ExchangeRequest);
debug_only!(EnablePreviewsRequest.app);
debug_only!(AccessLink.expires);
debug_only!(SignInRoute.url);
debug_only!(OpenDashboardResponse.url);
debug_only!(ExportClusterKeyResponse);
debug_only!(GetConfigFileResponse.id);
debug_only!(GetGitResponse.remote);
debug_only!(IngressOrder.fence);
debug_only!(IssuedToken.token);
debug_only!(LogCollector.ca_pem);
debug_only!(LogForwarder.protocol);
debug_only!(RedeemRequest.name);
debug_only!(ResourceCredentials.host);
debug_only!(RotateSecretResponse.receipt);
debug_only!(ServedCertificate.name);
debug_only!(SetBucketResponse.request);
debug_only!(SetConfigFileRequest.id);
debug_only!(SetMailServerRequest.from);
debug_only!(StoreKeysRequest);
debug_only!(TicketKey.id);
debug_only!(WebhookRequest.app);

/// The encoded build requests contain registry passwords and build secrets.
impl fmt::Debug for BuildOrders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BuildOrders({} builds)", self.builds.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_is_printed() {
        let key = || prost::bytes::Bytes::from_static(b"SECRET");
        let served = ServedCertificate {
            name: "shop".to_owned(),
            key: key(),
            ..Default::default()
        };
        let added = AddCertificateRequest {
            private_key: key(),
            ..Default::default()
        };
        let ticket = TicketKey {
            id: 1,
            secret: key(),
        };
        let secret = format!("{:?}", key());
        assert!(
            secret.contains("SECRET"),
            "`Debug` must print bytes as text, or the check below proves nothing"
        );
        let shown = format!("{served:?} {added:?} {ticket:?}");
        assert!(
            shown.contains("shop") && !shown.contains("SECRET"),
            "{shown}"
        );
    }
}
