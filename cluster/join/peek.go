package join

import (
	"encoding/json"
	"os"
	"path/filepath"
)

// PeekServer returns the name of a data directory's server, and the address at which it is a
// member. It creates and locks nothing. What it cannot read is empty: OpenHome reports why.
func PeekServer(dir string) (name, address string) {
	var r serverRecord
	if !peek(filepath.Join(dir, serverFile), &r) {
		r = recordOfLog(dir, "") // as the start will repair it
	}
	if !r.Entered {
		return r.Name, ""
	}
	return r.Name, r.Address
}

// PeekAgent is PeekServer for the node name in an agent's directory.
func PeekAgent(dir string) (node string) {
	var h AgentHome
	peek(filepath.Join(dir, agentFile), &h.record)
	return h.Node()
}

func peek(path string, record any) bool {
	text, err := os.ReadFile(path)
	return err == nil && json.Unmarshal(text, record) == nil
}
