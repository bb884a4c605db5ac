//! gRPC server reflection, so that tools such as grpcurl need no proto files.
//!
//! Only the services of the API listener are advertised. The middleware uses the same descriptors
//! to identify client-streaming methods.

use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use rollcall_proto::FILE_DESCRIPTOR_SET;
use tonic::service::RoutesBuilder;
use tonic_reflection::{pb, server::Builder};

use crate::descriptors::api_files;

/// Adds both versions of the reflection service.
pub fn add_to(routes: &mut RoutesBuilder) {
    let descriptors = api_files();
    let builder = || {
        Builder::configure()
            .register_file_descriptor_set(descriptors.clone())
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    // The descriptors are compiled in, and a test checks that they build.
    if let Ok(service) = builder().build_v1() {
        routes.add_service(service);
    }
    if let Ok(service) = builder().build_v1alpha() {
        routes.add_service(service);
    }
}

/// Returns the paths of the client-streaming methods of all listeners.
pub(super) fn request_streams() -> Vec<String> {
    let own = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap_or_default().file;
    let encoded = [
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        pb::v1::FILE_DESCRIPTOR_SET,
        pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let others = encoded.iter().flat_map(|set| FileDescriptorSet::decode(*set).unwrap_or_default().file);
    own.into_iter().chain(others).flat_map(|file| streams_of(&file)).collect()
}

fn streams_of(file: &FileDescriptorProto) -> Vec<String> {
    let methods = file.service.iter().flat_map(|service| service.method.iter().map(move |it| (service, it)));
    let streams = methods.filter(|(_, method)| method.client_streaming());
    streams
        .map(|(service, method)| format!("/{}.{}/{}", file.package(), service.name(), method.name()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_streams_lists_all_client_streaming_methods() {
        let streams = request_streams();
        let expected = [
            "/rollcall.v1.InvokeService/InvokeStream",
            "/rollcall.device.v1.DeviceService/Attach",
            "/rollcall.peer.v1.RaftService/Append",
            "/rollcall.peer.v1.RaftService/InstallSnapshot",
            "/rollcall.peer.v1.LinkService/Link",
            "/rollcall.peer.v1.EventRelayService/Relay",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        ];
        assert_eq!(streams, expected);
    }

    #[test]
    fn descriptors_build_and_expose_only_public_api() {
        let files = api_files();
        let services: Vec<_> =
            files.file.iter().flat_map(|file| &file.service).map(|service| service.name()).collect();
        let expected = [
            "InvokeService",
            "StreamService",
            "RegistryService",
            "ClusterService",
            "CommandService",
            "EventService",
            "DiagnosisService",
        ];
        assert_eq!(services, expected);
        assert!(Builder::configure().register_file_descriptor_set(files.clone()).build_v1().is_ok());
        assert!(Builder::configure().register_file_descriptor_set(files).build_v1alpha().is_ok());
    }
}
