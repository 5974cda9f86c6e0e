# The StoreSvr in pod store-2. Every key is explained in deploy/config/store.yaml.
role: store
name: store-2
# Generate your own with `openssl rand -hex 16`, and use it in all three files.
cluster: 'YOUR-CLUSTER-ID'
nodeId: 3
dataDir: /var/lib/seqsvr/data
listen: 0.0.0.0:7071
peerListen: 0.0.0.0:7081
members:
  - { id: 1, name: store-0, peerAddress: 'store-0.store:7081', address: 'store-0.store:7071' }
  - { id: 2, name: store-1, peerAddress: 'store-1.store:7081', address: 'store-1.store:7071' }
  - { id: 3, name: store-2, peerAddress: 'store-2.store:7081', address: 'store-2.store:7071' }
adminListen: 0.0.0.0:7072
tls:
  ca: /etc/seqsvr-tls/ca.crt
  cert: /etc/seqsvr-tls/store-2.crt
  key: /etc/seqsvr-tls/store-2.key
  peer:
    ca: /etc/seqsvr-peer-tls/ca.crt
    cert: /etc/seqsvr-peer-tls/store-2.crt
    key: /etc/seqsvr-peer-tls/store-2.key
