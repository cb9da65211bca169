# The flags of "pemba serve". "pemba config check --config /etc/pemba/pemba.yaml" checks this file.
# As it is, one node serves every user of this machine without a key. For a secured cluster,
# replace it with a file that "pemba config init" writes.
data-dir: /var/lib/pemba
listen: 127.0.0.1:50051
