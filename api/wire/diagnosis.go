package wire

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"time"
)

// PathDiagnosis responds to an administrator with the server's ServerDiagnosis. A node's
// NodeDiagnosis is at /api/v1/nodes/NAME/proxy/diagnosis.
const PathDiagnosis = "/shepherd/v1/diagnosis"

// Diagnosis is what servers and agents both report to `sheepctl doctor`. They only measure;
// the client judges.
type Diagnosis struct {
	Build string `json:"build"`
	// Received and Sent are the machine's wall clock at the start and the end of the request.
	Received    time.Time `json:"received"`
	Sent        time.Time `json:"sent"`
	Certificate Validity  `json:"certificate"`
}

// Validity is the lifetime of a certificate; zero if there is none.
type Validity struct {
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
}

// CertificateBackdate is how long before its issue the certificate of a machine begins.
const CertificateBackdate = 48 * time.Hour

// NeedsRenewal reports whether the certificate is not valid yet, or half of its life after its issue has passed.
func (v Validity) NeedsRenewal(now time.Time) bool {
	issued := v.NotBefore.Add(CertificateBackdate)
	if !issued.Before(v.NotAfter) { // shorter than the backdating: only the end counts
		issued = v.NotBefore
	}
	return now.Before(v.NotBefore) || now.After(issued.Add(v.NotAfter.Sub(issued)/2))
}

// Build is the value of Diagnosis.Build. Releases can share a version, so it adds the commit,
// or the program's checksum if no commit is recorded.
func Build(version string) string { return version + " (" + buildID() + ")" }

var buildID = sync.OnceValue(func() string {
	if commit := ThisRelease().Commit; commit != "" {
		return fmt.Sprintf("commit %.12s", commit)
	}
	sum := sha256.New()
	program, err := os.Open("/proc/self/exe")
	if err == nil {
		defer program.Close()
		_, err = io.Copy(sum, program)
	}
	if err != nil {
		return "unknown build: " + err.Error()
	}
	return fmt.Sprintf("%s, sha256 %.6x", runtime.GOARCH, sum.Sum(nil))
})

// ServerDiagnosis is the response on PathDiagnosis.
type ServerDiagnosis struct {
	Diagnosis
	CA      Validity        `json:"ca"`
	Disk    DiskDiagnosis   `json:"disk"`
	Backup  BackupDiagnosis `json:"backup"`
	Reports ServerReports   `json:"reports"`
}

// ServerReports are the lists of a ServerDiagnosis.
type ServerReports struct {
	Inputs  []InputDiagnosis `json:"inputs,omitempty"`
	Repairs []Repair         `json:"repairs,omitempty"`
	// Settings are the values in effect, by flag name, of the settings on which servers should agree.
	Settings map[string]string `json:"settings,omitempty"`
	Storage  *StorageDiagnosis `json:"storage,omitempty"`
	Agents   *AgentLinks       `json:"agents,omitempty"`
}

// StorageDiagnosis compares the stored objects with the storage quota and the servers' memory.
type StorageDiagnosis struct {
	StateBytes int64 `json:"stateBytes"`
	QuotaBytes int64 `json:"quotaBytes"`
	QuotaIsSet bool  `json:"quotaIsSet,omitempty"` // by --max-state-bytes
	// VoterMemory is in bytes, by name; 0 for a voter that has not reported it.
	VoterMemory map[string]int64 `json:"voterMemory"`
}

// InputBackup is the InputDiagnosis.Check of what scheduled backups need.
const InputBackup = "backup"

// InputDiagnosis is the state of something that a server runs without, such as its audit log.
type InputDiagnosis struct {
	Check   string `json:"check"`
	Message string `json:"message"`
	Failed  bool   `json:"failed,omitempty"`
	Warning bool   `json:"warning,omitempty"`
	Remedy  string `json:"remedy,omitempty"` // with Failed or Warning
}

// DiskDiagnosis is a measurement in the data directory, unless Error is set.
type DiskDiagnosis struct {
	MedianSync time.Duration `json:"medianSyncNanos"`
	WorstSync  time.Duration `json:"worstSyncNanos"`
	FreeBytes  uint64        `json:"freeBytes"`
	Error      string        `json:"error,omitempty"`
}

// BackupDiagnosis is what one server knows about backups. Times are zero if there was none.
type BackupDiagnosis struct {
	Interval   time.Duration `json:"intervalNanos"` // 0 without a schedule
	Scheduled  time.Time     `json:"scheduled,omitzero"`
	Downloaded time.Time     `json:"downloaded,omitzero"`
	Mount      string        `json:"mount,omitempty"` // the mount point of the file system with the backup directory
	Error      string        `json:"error,omitempty"`
}

// NodeDiagnosis is what an agent has just tried on its node.
type NodeDiagnosis struct {
	Diagnosis
	ClusterDNS  Probe   `json:"clusterDNS"`
	UpstreamDNS Probe   `json:"upstreamDNS"`
	Peers       []Probe `json:"peers"` // pod traffic to each other node
	PeersError  string  `json:"peersError,omitempty"`
	// Unencrypted has the nodes to which traffic bypasses WireGuard, although an end's address is public.
	Unencrypted []Probe `json:"unencrypted,omitempty"`
	// RefusedSources are the IPs outside the cluster that have tried to connect to a cluster IP or a pod IP through
	// the node in the last hour.
	RefusedSources      []string `json:"refusedSources,omitempty"`
	RefusedSourcesError string   `json:"refusedSourcesError,omitempty"`
}

// Probe is the result of one attempt to reach something. Neither Passed nor Failed is set if
// it could not be made.
type Probe struct {
	Target string `json:"target"`
	Passed bool   `json:"passed"`
	Failed bool   `json:"failed"`
	Detail string `json:"detail,omitempty"`
	Remedy string `json:"remedy,omitempty"`
	// PassedBefore says that the same agent has seen it pass, so that a failure is no choice of the operator.
	PassedBefore bool `json:"passedBefore,omitempty"`
	// Path is set if a probe to another node's pods has failed.
	Path PathState `json:"path,omitempty"`
}
