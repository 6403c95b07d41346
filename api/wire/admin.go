package wire

// TransferRequest moves leadership to the named server, or to the one that is
// furthest ahead if Name is empty.
type TransferRequest struct {
	Name string `json:"name,omitempty"`
}

// TransferResponse says who leads after a transfer.
type TransferResponse struct {
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
}

// MemberRequest names the server, by name or ID, that is to be changed.
type MemberRequest struct {
	Name string `json:"name"`
	// LeavingNode is removed together with the server, so it need not know another one.
	LeavingNode string `json:"leavingNode,omitempty"`
}

// MemberResponse says whether the server was changed, and what it is now.
type MemberResponse struct {
	Changed bool   `json:"changed"`
	Message string `json:"message"`
	// Warning names the nodes that may know none of the remaining servers. Message ends with it too.
	Warning string `json:"warning,omitempty"`
	// Cause says why a removal has changed nothing.
	Cause Cause `json:"cause,omitempty"`
}

// RotateKeyResponse says which data key the servers seal with now.
type RotateKeyResponse struct {
	Key      uint32 `json:"key"`
	Previous uint32 `json:"previous"` // 0: nothing was sealed before
}

// RotateTokenRequest says whose join tokens are revoked.
type RotateTokenRequest struct {
	Role string `json:"role,omitempty"` // agent or server; empty: both
}

// RotateTokenResponse says which files of which server hold new tokens. The other
// servers replace their own within seconds.
type RotateTokenResponse struct {
	Server string   `json:"server"`
	Files  []string `json:"files"`
}

// MeetRequest names addresses, HOST:PORT, at which members are to be looked for.
type MeetRequest struct {
	Addresses []string `json:"addresses"`
}

// MeetResponse tells what became of each address, in their order. Message says
// how many voters answer now, and which do not.
type MeetResponse struct {
	Met     []Met  `json:"met"`
	Message string `json:"message"`
}

// Met is the member that answered at an address, or the Error.
type Met struct {
	Asked   string `json:"asked"`
	ID      string `json:"id,omitempty"`
	Name    string `json:"name,omitempty"`
	Address string `json:"address,omitempty"` // as it says itself
	Before  string `json:"before,omitempty"`  // the configuration's
	Error   string `json:"error,omitempty"`
}
