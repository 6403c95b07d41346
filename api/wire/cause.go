package wire

import (
	"errors"
	"strings"
)

// Cause is the kind of a problem. It travels beside the message that describes the problem, so that programs
// decide on a value, and the words may change. A reader treats a value that it does not know as CauseOther.
type Cause string

const (
	// AnnotationCause on a warning Event has its Cause. The reasons of events are those of Kubernetes, which say less.
	AnnotationCause = "shepherd.io/cause"
	// HeaderCause has the Cause for which a server refuses a request.
	HeaderCause = "Shepherd-Cause"
)

// CauseOther is a problem that has none of the other causes.
const CauseOther Cause = "Other"

// Why admission has refused an object.
const (
	CauseServiceAccount Cause = "ServiceAccount" // the pod's account does not exist
	CauseQuota          Cause = "Quota"          // a quota would be exceeded
	CauseQuotaRequests  Cause = "QuotaRequests"  // a container lacks a request or a limit that a quota counts
	CausePodSecurity    Cause = "PodSecurity"
	CauseWebhookDenial  Cause = "WebhookDenial"
	CauseWebhookFailure Cause = "WebhookFailure" // a webhook gave no verdict
)

// Why a pod has no node, does not start, or is unhealthy.
const (
	CauseVolume         Cause = "Volume"
	CauseConfiguration  Cause = "Configuration" // a ConfigMap, a Secret or one of their keys does not exist
	CauseStartupProbe   Cause = "StartupProbe"
	CauseLivenessProbe  Cause = "LivenessProbe"
	CauseReadinessProbe Cause = "ReadinessProbe"
)

// Why a server does not help to elect a leader.
const (
	CauseRepairing Cause = "Repairing" // it waits for a sound copy of its corrupt data
	CauseOlderCopy Cause = "OlderCopy" // it knows that its own data or that of a peer was rolled back
	CauseRefused   Cause = "Refused"   // its machine refuses connections to its port, and so has power and a network
)

// Why a request has had no effect.
const (
	CauseUnsupported   Cause = "Unsupported"   // the release of the server or the agent lacks what was asked for
	CauseRevoked       Cause = "Revoked"       // the administrator's certificate is of an earlier generation
	CauseUnknownServer Cause = "UnknownServer" // no member has the name, and none had it
	CauseAgentAbsent   Cause = "AgentAbsent"   // no server is connected to the node's agent
)

type causedError struct {
	error
	cause Cause
}

func (e causedError) Unwrap() error { return e.error }

// WithCause returns an error with the text of err, for which CauseOf gives the cause. It returns err itself
// if that is nil, or if the cause is "".
func WithCause(err error, cause Cause) error {
	if err == nil || cause == "" {
		return err
	}
	return causedError{err, cause}
}

// CauseOf returns the first cause in the tree of err, or "".
func CauseOf(err error) Cause {
	caused, _ := errors.AsType[causedError](err)
	return caused.cause
}

// remedyField begins the second field of a condition's message. It is part of a stored format, and no prose: agents,
// controllers and findings of all releases write and read it.
const remedyField = ". Remedy: "

// JoinRemedy encodes a problem and its remedy as the message of a condition, which has no other field for text.
func JoinRemedy(problem, remedy string) string { return problem + remedyField + remedy }

// CutRemedy decodes the result of JoinRemedy. Any other message is a problem without a remedy.
func CutRemedy(message string) (problem, remedy string) {
	problem, remedy, _ = strings.Cut(message, remedyField)
	return problem, remedy
}
