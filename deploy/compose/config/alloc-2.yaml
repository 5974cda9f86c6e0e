# An AllocSvr of the compose file. Every key is explained in deploy/config/alloc.yaml.
role: alloc
name: alloc-2
listen: 0.0.0.0:7092
advertise: alloc-2:7092
stores: ['store-1:7071', 'store-2:7071', 'store-3:7071']
dataDir: /var/lib/seqsvr/data
# The HTTP port, which answers for every uid and key.
httpListen: 0.0.0.0:7080
adminListen: 0.0.0.0:7072
# Only the Compose network and this machine can reach these ports.
insecure: true
