# An AllocSvr of the compose file. Every key is explained in deploy/config/alloc.yaml.
role: alloc
name: alloc-1
listen: 0.0.0.0:7091
advertise: node-1:7091
stores: ['node-1:7071', 'node-2:7071', 'node-3:7071']
dataDir: /var/lib/seqsvr/alloc-1
# The HTTP port, which answers for every uid and key.
httpListen: 0.0.0.0:7080
redisListen: 0.0.0.0:7078
adminListen: 0.0.0.0:7191
# Only the Compose network and this machine can reach these ports.
insecure: true
