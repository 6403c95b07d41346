// Package notification has the routes and messages with which administrators manage the cluster's
// notification targets. cluster/health/notify serves them.
package notification

import "time"

// All routes need an administrator, and respond with a Status.
const (
	// Path takes a GET.
	Path = "/shepherd/v1/notifications"
	// PathAdd takes a POST of a Request with URL. It stores the target only if a test message arrives.
	PathAdd = Path + "/add"
	// PathTest takes a POST of a Request with the Name of a target, or without one for all targets.
	PathTest = Path + "/test"
	// PathRemove takes a POST of a Request with Name.
	PathRemove = Path + "/remove"
	// PathSilence takes a POST of a Request with Duration, and Match unless it is for all findings.
	// Zero ends that silence, or without Match all silences.
	PathSilence = Path + "/silence"
	// PathDrill takes a POST of a Request with the Duration for which a drill explains problems. When
	// the drill ends, Duration is zero, and Failure says why it has failed, if it has.
	PathDrill = Path + "/drill"
)

// Request is the body of each POST.
type Request struct {
	Name string `json:"name,omitempty"`
	// URL is a secret. An empty Type is derived from it.
	URL  string `json:"url,omitempty"`
	Type string `json:"type,omitempty"`
	// CA has the PEM certificates that are trusted instead of the system's.
	CA       string        `json:"ca,omitempty"`
	Duration time.Duration `json:"durationNanos,omitempty"`
	Failure  string        `json:"failure,omitempty"`
	// Match is a check, a subject, CHECK:SUBJECT, a key or namespace/NAME. A * stands for any text.
	Match string `json:"match,omitempty"`
}

// Status is the leader's view of the targets. It holds no secrets.
type Status struct {
	// Targets has only the tested ones in a response to PathAdd and PathTest.
	Targets       []Target  `json:"targets"`
	SilencedUntil time.Time `json:"silencedUntil,omitzero"`
	// Silences cover only some findings, unlike SilencedUntil.
	Silences []Silence `json:"silences,omitempty"`
	// Paused says that nothing is sent, because the cluster's restore is not confirmed.
	Paused bool `json:"paused,omitempty"`
}

// Silence holds back the findings that fit a Request's Match.
type Silence struct {
	Match string    `json:"match"`
	Until time.Time `json:"until"`
	// Findings counts the problems that it covers now.
	Findings int `json:"findings"`
}

// Target is one receiver of notifications.
type Target struct {
	Name string `json:"name"`
	Type string `json:"type"`
	// Destination is the host, and for mail the recipients.
	Destination string `json:"destination"`
	// Delivered is the last success that the present leader knows of.
	Delivered time.Time `json:"delivered,omitzero"`
	// Error is why the last attempt has failed.
	Error string `json:"error,omitempty"`
}
