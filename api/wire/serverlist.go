package wire

// An agent follows the server list with a GET of PathServers:
//
//	agent                                       server
//	?watch&stored=A&stored=B  ---------------->  completes a read index
//	                          <----------------  the ServerList
//	stores the list; if that is new to it,
//	asks again, to say so                        records what the agent has stored
//	                          <----------------  ends the response when the list changes, or for a new stage of the CA
//
// One agent's requests follow each other, and each is linearizable, so the list needs no version.
const (
	// ParamWatchServers asks to keep the response open while its list is current.
	ParamWatchServers = "watch"
	// ParamStoredServer is repeated for each address that the agent has on its disk.
	ParamStoredServer = "stored"
	// HeaderKnownEpoch is the restore epoch that the agent has acted in. It is sent only to an address that the agent's
	// search has found. A server of another history responds with 503, so that the agent stays with its own.
	HeaderKnownEpoch = "Shepherd-Known-Epoch"
)

// AgentLinks says which agents lack a connection to one server. All other nodes have had one for some seconds.
type AgentLinks struct {
	// Missing are the nodes that know the server, and have had no connection for some seconds.
	Missing []string `json:"missing,omitempty"`
	// Unsettled are those whose connection has just begun or ended, or is not due yet.
	Unsettled []string `json:"unsettled,omitempty"`
}

// Server is one server as agents and clients need to know it.
type Server struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Address string `json:"address"` // host:port of its one TLS port
}

// ServerList is the answer on PathServers.
type ServerList struct {
	Servers []Server `json:"servers"`
	// VIP is the HOST:PORT that all servers share, if they have one. Only agents are told.
	VIP string `json:"vip,omitempty"`
}
