//! The standard gRPC health and reflection services. The simulation has neither.

#[cfg(not(madsim))]
pub(super) use real::{reflection_v1, reflection_v1alpha, Health};

#[cfg(not(madsim))]
mod real {
    use balsa_common::wire::DESCRIPTORS;
    use tonic_health::pb::health_server::HealthServer;
    use tonic_health::server::{HealthReporter, HealthService};
    use tonic_health::ServingStatus;
    use tonic_reflection::server::{v1, v1alpha, Builder};

    /// Longest question to reflection, in bytes. An answer quotes it in a header.
    const QUESTION_BYTES_MAX: usize = 1 << 10;

    /// What health checks are told, of the node as a whole and of each service.
    #[derive(Clone, Default)]
    pub struct Health(HealthReporter);

    impl Health {
        /// Whether the node serves, from now on.
        pub async fn set(&self, serves: bool) {
            let status = if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
            for service in balsa_grpc::SERVICES.into_iter().chain(balsa_admin::SERVICES).chain([""]) {
                self.0.set_service_status(service, status).await;
            }
        }

        pub fn service(&self) -> HealthServer<HealthService> {
            HealthServer::new(HealthService::from_health_reporter(self.0.clone()))
        }
    }

    /// Everything that is served at the clients' address, and nothing else.
    fn with_descriptors() -> Builder<'static> {
        Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET)
    }

    pub(crate) fn reflection_v1() -> v1::ServerReflectionServer<impl v1::ServerReflection> {
        let service = with_descriptors().build_v1().expect("the descriptors come out of builds");
        service.max_decoding_message_size(QUESTION_BYTES_MAX)
    }

    /// The same in the version that older tools ask for, among them gRPC's own for Python.
    pub(crate) fn reflection_v1alpha() -> v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection> {
        let service = with_descriptors().build_v1alpha().expect("the descriptors come out of builds");
        service.max_decoding_message_size(QUESTION_BYTES_MAX)
    }
}

#[cfg(madsim)]
#[derive(Clone, Default)]
pub(super) struct Health;

#[cfg(madsim)]
impl Health {
    pub async fn set(&self, _serves: bool) {}
}
