apiVersion: v2
name: balsa
description: A replicated log, for clients of Kafka, etcd and gRPC
version: 0.2.0
kubeVersion: ">=1.25.0-0"
