# The AllocSvr in pod alloc-3. Every key is explained in deploy/config/alloc.yaml.
role: alloc
name: alloc-3
listen: 0.0.0.0:7091
advertise: alloc-3.alloc:7091
stores: ['store-0.store:7071', 'store-1.store:7071', 'store-2.store:7071']
dataDir: /var/lib/seqsvr/data
httpListen: 0.0.0.0:7080
adminListen: 0.0.0.0:7072
tls:
  ca: /etc/seqsvr-tls/ca.crt
  cert: /etc/seqsvr-tls/alloc-3.crt
  key: /etc/seqsvr-tls/alloc-3.key
