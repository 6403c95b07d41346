# Settings of a Shepherd server; `shepherd --help` lists them all.
# The first server of a cluster:
#bootstrap: true
# Each other server; the token is /var/lib/shepherd/token/server of the first one:
#join: [10.0.0.1:9876]
#token-file: /etc/shepherd/server.token
