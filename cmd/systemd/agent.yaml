# Settings of a Shepherd agent; `shepherd --help` lists them all.
# The token is /var/lib/shepherd/token/agent of any server.
#join: [10.0.0.1:9876, 10.0.0.2:9876, 10.0.0.3:9876]
#token-file: /etc/shepherd/agent.token
