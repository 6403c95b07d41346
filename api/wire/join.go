package wire

// JoinRequest asks for a certificate, and for a place in the cluster. The
// bearer token says for which role; the name may only be used by one server or
// one node. The private key never leaves the joiner.
type JoinRequest struct {
	// Role is "server" or "agent" and must be that of the token.
	Role string `json:"role"`
	// Name is the server's or the node's name.
	Name string `json:"name"`
	// ID is a server's Raft ID: its name plus a random suffix. Empty for agents.
	ID string `json:"id,omitempty"`
	// Address is the host:port at which a server can be reached. Empty for agents.
	Address string `json:"address,omitempty"`
	// CSR is a PEM certificate request with the joiner's public key.
	CSR string `json:"csr"`
	// SANs are further names and addresses for a server's certificate.
	SANs []string `json:"sans,omitempty"`
	// Version is the joiner's version, for the log.
	Version string `json:"version,omitempty"`
}

// JoinResponse is what a joiner needs to take part. Secret: it holds the CA key
// and the data keys when a server joins.
type JoinResponse struct {
	ClusterID   string   `json:"clusterID"`
	Certificate string   `json:"certificate"`        // PEM, the joiner's own first
	CA          string   `json:"ca"`                 // PEM, all CAs to trust
	CAKey       string   `json:"caKey,omitempty"`    // PEM, servers only
	DataKeys    string   `json:"dataKeys,omitempty"` // all that the cluster ever sealed with, servers only
	AgentToken  string   `json:"agentToken,omitempty"`
	ServerToken string   `json:"serverToken,omitempty"`
	Servers     []Server `json:"servers"`
}

// RenewRequest asks for a new certificate of the same role and name.
type RenewRequest struct {
	CSR  string   `json:"csr"`
	SANs []string `json:"sans,omitempty"`
}

// RenewResponse carries the renewed certificate.
type RenewResponse struct {
	Certificate string   `json:"certificate"`
	CA          string   `json:"ca"`
	Servers     []Server `json:"servers,omitempty"`
}
