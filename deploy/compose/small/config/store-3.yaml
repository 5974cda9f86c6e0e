# A StoreSvr of the compose file. Every key is explained in deploy/config/store.yaml.
role: store
name: store-3
# Generate your own with `openssl rand -hex 16`, and use it in all three files.
cluster: '83b1c47a09e24b7e9c2f8a1b4d6e7f90'
nodeId: 3
dataDir: /var/lib/seqsvr/store-3
listen: 0.0.0.0:7071
peerListen: 0.0.0.0:7081
members:
  - { id: 1, name: store-1, peerAddress: 'node-1:7081', address: 'node-1:7071' }
  - { id: 2, name: store-2, peerAddress: 'node-2:7081', address: 'node-2:7071' }
  - { id: 3, name: store-3, peerAddress: 'node-3:7081', address: 'node-3:7071' }
# One AllocSvr serves all sections, and any other can take over.
standbys: [alloc-1, alloc-2, alloc-3]
adminListen: 0.0.0.0:7072
# Only the Compose network can reach these ports.
insecure: true
