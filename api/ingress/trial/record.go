package trial

import "encoding/json"

// Annotation on a ReplicaSet is a Record as JSON. The Deployment's controller writes it.
const Annotation = "shepherd.io/trial"

// State is that of a revision's trial.
type State string

const (
	Running State = "running"
	// Over lets the rollout go on. The revisions are still compared while both serve.
	Over   State = "over"
	Failed State = "failed"
)

// Record has the start and the verdict of a trial. It is a stored format.
type Record struct {
	// Revision is that of the ReplicaSet. A leader of v0.11.0 may give it another one, which voids the record.
	Revision int64 `json:"revision"`
	State    State `json:"state"`
	// Proof is set for Failed, and Against is the revision that it was compared with.
	Proof   *Proof `json:"proof,omitempty"`
	Against int64  `json:"against,omitempty"`
}

// RecordOf takes the annotations and the revision of a ReplicaSet. It returns the zero value if that revision has had
// no trial. It treats an unreadable record like a missing one, so the rollout goes on as in Kubernetes.
func RecordOf(annotations map[string]string, revision int64) (r Record) {
	text, found := annotations[Annotation]
	if !found || json.Unmarshal([]byte(text), &r) != nil || r.Revision != revision {
		return Record{}
	}
	return r
}

// Rejection describes the proof, or is "" without one.
func (r Record) Rejection() string {
	if r.Proof == nil {
		return ""
	}
	return r.Proof.Describe(r.Revision, r.Against)
}
