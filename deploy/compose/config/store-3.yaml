# A StoreSvr of the compose file. Every key is explained in deploy/config/store.yaml.
role: store
name: store-3
# Generate your own with `openssl rand -hex 16`, and use it in all three files.
cluster: '5e95f6c0d3a14b7e9c2f8a1b4d6e7f90'
nodeId: 3
dataDir: /var/lib/seqsvr/data
listen: 0.0.0.0:7071
peerListen: 0.0.0.0:7081
members:
  - { id: 1, name: store-1, peerAddress: 'store-1:7081', address: 'store-1:7071' }
  - { id: 2, name: store-2, peerAddress: 'store-2:7081', address: 'store-2:7071' }
  - { id: 3, name: store-3, peerAddress: 'store-3:7081', address: 'store-3:7071' }
adminListen: 0.0.0.0:7072
# Only the Compose network can reach these ports.
insecure: true
