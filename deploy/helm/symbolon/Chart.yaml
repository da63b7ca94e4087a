apiVersion: v2
name: symbolon
description: A key-management cluster in which no node holds a whole private key
version: 0.1.0
kubeVersion: ">=1.30.0-0"
