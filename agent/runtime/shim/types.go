package shim

import (
	"fmt"
	"syscall"
	"time"
)

// State is where a container is in its life.
type State string

// The states of a container.
const (
	Created State = "created"
	Running State = "running"
	Exited  State = "exited"
	// Gone takes back a Created that never ran: only events carry it.
	Gone State = "gone"
)

// Mount is one file system of a container.
//
// Type "bind" attaches the host's file or directory Source, with everything
// mounted below it; "tmpfs" a new one of Size bytes (0 = no limit but memory);
// "block" a new node of the block device Device; "image", read-only, the path Source of
// the image in VolumeLayers[Volume].
// Target is absolute, resolved inside the container's root (symbolic links
// cannot lead out of it) and created when missing.
type Mount struct {
	Type     string `json:"type"`
	Source   string `json:"source,omitempty"`
	Target   string `json:"target"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	NoExec   bool   `json:"noExec,omitempty"`
	Follows  bool   `json:"follows,omitempty"` // bind: what the machine mounts below Source later appears as well
	Size     int64  `json:"size,omitempty"`
	Mode     uint32 `json:"mode,omitempty"` // tmpfs: permissions of its root, default 1777

	// Bidirectional is Follows, and what the container mounts below Target appears on the host.
	// It needs a privileged container and a Source on a shared mount.
	Bidirectional bool   `json:"bidirectional,omitempty"`
	Device        uint64 `json:"device,omitempty"` // block: as st_rdev
	Volume        string `json:"volume,omitempty"` // its name, for errors
	// PodOwned says that the files have the host IDs of the pod's user namespace, and need no idmap.
	PodOwned bool `json:"podOwned,omitempty"`
	NoSuid   bool `json:"noSuid,omitempty"` // bind
	NoDev    bool `json:"noDev,omitempty"`  // bind
}

// DeviceNode is a character device, block device or named pipe of a container.
type DeviceNode struct {
	Path   string `json:"path"`
	Mode   uint32 `json:"mode"`   // as st_mode: type and permissions
	Number uint64 `json:"number"` // as st_rdev
	// UID and GID are IDs in the container; nil means its user's.
	UID *uint32 `json:"uid,omitempty"`
	GID *uint32 `json:"gid,omitempty"`
	// Read and Write are what its device cgroup allows.
	Read  bool `json:"read,omitempty"`
	Write bool `json:"write,omitempty"`
}

// OCIVersion is the version of the OCI runtime specification that hooks are told.
const OCIVersion = "1.2.0"

// Hook is a program of the host. It runs as root, and reads the container's state on its input.
type Hook struct {
	Path    string        `json:"path"`
	Args    []string      `json:"args,omitempty"` // with the program's name
	Env     []string      `json:"env,omitempty"`
	Timeout time.Duration `json:"timeout,omitempty"`
}

// Hooks are those of the OCI runtime specification. The failure of any but Poststop fails the start.
type Hooks struct {
	CreateRuntime   []Hook `json:"createRuntime,omitempty"`   // in the host's namespaces, when the root is built
	CreateContainer []Hook `json:"createContainer,omitempty"` // then in the container's, before the pivot
	Poststart       []Hook `json:"poststart,omitempty"`
	Poststop        []Hook `json:"poststop,omitempty"`

	Annotations map[string]string `json:"annotations,omitempty"`
	// ID and HostNamespaces are filled in by the runtime. The paths are valid during the start.
	ID             string   `json:"id,omitempty"`
	HostNamespaces []string `json:"hostNamespaces,omitempty"`
}

// precedeStart reports whether any hook runs before the pivot. h may be nil.
func (h *Hooks) precedeStart() bool {
	return h != nil && len(h.CreateRuntime)+len(h.CreateContainer) > 0
}

// Rlimit is one resource limit. Type is setrlimit(2)'s name. Values above what
// the machine allows are lowered to that.
type Rlimit struct {
	Type string `json:"type"`
	Soft uint64 `json:"soft"`
	Hard uint64 `json:"hard"`
}

// Winsize is the size of a terminal, in characters.
type Winsize struct {
	Rows uint16 `json:"rows"`
	Cols uint16 `json:"cols"`
}

// StepError says which step of a container's start failed.
type StepError struct {
	Step    string        `json:"step"`    // such as "exec", "mount /data"
	Message string        `json:"message"` // the cause, for people
	Errno   syscall.Errno `json:"errno,omitempty"`
}

// Error implements error.
func (e *StepError) Error() string { return fmt.Sprintf("%s: %s", e.Step, e.Message) }

// Unwrap gives the kernel's error, so that errors.Is(err, fs.ErrNotExist) works.
func (e *StepError) Unwrap() error {
	if e.Errno == 0 {
		return nil
	}
	return e.Errno
}
