package wire

// Member roles in a ClusterStatus.
const (
	RoleLeader   = "leader"
	RoleVoter    = "voter"
	RoleNonvoter = "nonvoter"
)

// Member is one server as the others see it.
type Member struct {
	ID           string `json:"id"`
	Name         string `json:"name"`
	Address      string `json:"address"`
	Role         string `json:"role"` // leader, voter or nonvoter
	LastIndex    uint64 `json:"lastIndex"`
	AppliedIndex uint64 `json:"appliedIndex"`
	// LastContact is how many milliseconds ago the server that was asked heard
	// it; nil if it never did.
	LastContact *int64 `json:"lastContactMillis,omitempty"`
	// MaxLevel is the highest command level that its build can apply; 0 if it
	// did not answer.
	MaxLevel uint64 `json:"maxLevel,omitempty"`
	Healthy  bool   `json:"healthy"`
	Detail   string `json:"detail,omitempty"` // why it is not healthy, or that its clock is wrong
	// Version is its Release as text; empty if it did not respond or is too old to report one.
	Version string `json:"version,omitempty"`
	// ClockOffset is how many milliseconds its wall clock is ahead of the cluster time; nil if
	// that is not known.
	ClockOffset *int64 `json:"clockOffsetMillis,omitempty"`
	// LastTerm and Epoch are as in ServerStatus.
	LastTerm uint64 `json:"lastTerm,omitempty"`
	Epoch    uint64 `json:"epoch,omitempty"`
	// Cause is that of Detail, if it was stated.
	Cause Cause `json:"cause,omitempty"`
}

// ClusterStatus is what `sheepctl cluster status` shows. Leader is empty when
// there is none; Message then says who answers and which votes are missing.
type ClusterStatus struct {
	Leader  string   `json:"leader"`
	Term    uint64   `json:"term"`
	Members []Member `json:"members"`
	Server  string   `json:"server"` // who answered
	// Level is up to which level commands are proposed, as far as the server that
	// was asked knows; LevelNote is why it is not higher, if some could apply more.
	Level     uint64 `json:"level"`
	LevelNote string `json:"levelNote,omitempty"`
	Message   string `json:"message,omitempty"`
	DataDir   string `json:"dataDir,omitempty"` // of Server
	// Candidates have asked Server for its vote since it lost its leader, with newer logs than its own,
	// and are not among Members: it has missed their joins.
	Candidates []Server `json:"candidates,omitempty"`
}
