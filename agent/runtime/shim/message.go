package shim

import (
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// PodSpec is what a shim needs to know about its pod.
type PodSpec struct {
	UID      string            `json:"uid"`
	Dir      string            `json:"dir"` // RUN/pods/UID: sock and records
	BootID   string            `json:"bootID"`
	Hostname string            `json:"hostname,omitempty"` // "" leaves the UTS namespace alone
	Loopback bool              `json:"loopback,omitempty"` // bring up lo
	Sysctls  map[string]string `json:"sysctls,omitempty"`
	ShmBytes int64             `json:"shmBytes,omitempty"` // 0: no /dev/shm of the pod
	SharePID bool              `json:"sharePID,omitempty"`
	Seccomp  []byte            `json:"seccomp,omitempty"` // for what holds the shared PID namespace
	Pause    *PauseRef         `json:"pause,omitempty"`   // the shared PID namespace that another shim made
	Cgroup   cgroup.Group      `json:"cgroup"`            // the shim's own
	// StopGrace is the containers' grace period when the shim gets SIGTERM.
	StopGrace time.Duration `json:"stopGrace,omitempty"`
	// Until is when the pod ends unless it is renewed, on CLOCK_BOOTTIME; 0: never.
	Until time.Duration `json:"until,omitempty"`
	// FirstID is the host ID of root in the pod's user namespace; 0: the pod has none.
	FirstID uint32 `json:"firstID,omitempty"`
}

// PIDMode says whose PID namespace a container lives in.
type PIDMode string

// The PID modes.
const (
	PIDPrivate PIDMode = ""
	PIDPod     PIDMode = "pod"
	PIDHost    PIDMode = "host"
	// PIDContainer is for one that looks into another container, Beside.
	PIDContainer PIDMode = "container"
)

// Process is what runs: the part that a container and an exec share.
type Process struct {
	Args            []string `json:"args"`
	Env             []string `json:"env,omitempty"`
	Cwd             string   `json:"cwd,omitempty"`
	User            string   `json:"user,omitempty"`
	Groups          []uint32 `json:"groups,omitempty"`
	MergeGroups     bool     `json:"mergeGroups,omitempty"`
	TTY             bool     `json:"tty,omitempty"`
	Size            Winsize  `json:"size,omitzero"`
	Capabilities    uint64   `json:"capabilities"` // bit n = capability n
	NoNewPrivileges bool     `json:"noNewPrivileges,omitempty"`
	Seccomp         []byte   `json:"seccomp,omitempty"` // array of struct sock_filter
	Rlimits         []Rlimit `json:"rlimits,omitempty"`
	OOMScoreAdj     int      `json:"oomScoreAdj,omitempty"`
	StrictGroups    bool     `json:"strictGroups,omitempty"`
	Profile         *Filter  `json:"profile,omitempty"` // instead of Seccomp
	AppArmor        string   `json:"appArmor,omitempty"`
	FirstID         uint32   `json:"firstID,omitempty"` // the pod's; the shim fills it in
}

// Filter is a compiled Localhost seccomp profile.
type Filter struct {
	Program []byte `json:"program"`         // array of struct sock_filter
	Flags   uint32 `json:"flags,omitempty"` // of seccomp(2)
}

// ContainerSpec is one attempt at running a container, fully resolved.
type ContainerSpec struct {
	Name    string `json:"name"`
	Attempt int    `json:"attempt"`
	Process
	Stdin     bool `json:"stdin,omitempty"`     // its input stays open, for agents that attach
	StdinOnce bool `json:"stdinOnce,omitempty"` // until the first of them ends it

	Layers        []string     `json:"layers"` // lower directories, topmost first
	Upper         string       `json:"upper"`
	Work          string       `json:"work"`
	Rootfs        string       `json:"rootfs"` // an empty directory to mount on
	Mounts        []Mount      `json:"mounts,omitempty"`
	ImageVolumes  []string     `json:"imageVolumes,omitempty"`
	ReadOnlyRoot  bool         `json:"readOnlyRoot,omitempty"`
	Privileged    bool         `json:"privileged,omitempty"`
	MaskedPaths   []string     `json:"maskedPaths,omitempty"`
	ReadOnlyPaths []string     `json:"readOnlyPaths,omitempty"`
	PIDMode       PIDMode      `json:"pidMode,omitempty"`
	Beside        *ExecTarget  `json:"beside,omitempty"`
	ProcFS        string       `json:"procFS,omitempty"` // PIDPod: where its procfs is mounted; the shim fills it in
	StopSignal    int          `json:"stopSignal"`
	Cgroup        cgroup.Group `json:"cgroup"`

	VolumeLayers map[string][]string `json:"volumeLayers,omitempty"` // for mounts of type "image"
	// OwnDevices gives the container device nodes of its own, and no nodev mounts. Its cgroup
	// must then allow only the devices that it may open.
	OwnDevices   bool `json:"ownDevices,omitempty"`
	HostCgroupNS bool `json:"hostCgroupNS,omitempty"` // it gets no cgroup namespace

	Nodes []DeviceNode `json:"nodes,omitempty"` // they need OwnDevices
	Hooks *Hooks       `json:"hooks,omitempty"` // StateDir is their bundle

	StateDir     string        `json:"stateDir"`
	LogPath      string        `json:"logPath"`
	LogMaxBytes  int64         `json:"logMaxBytes"`
	LogMaxFiles  int           `json:"logMaxFiles"`
	StartTimeout time.Duration `json:"startTimeout"`
}

// Status is the state of a container. It is also the record of its exit on disk.
type Status struct {
	Name       string    `json:"name"`
	Attempt    int       `json:"attempt"`
	State      State     `json:"state"`
	PID        int       `json:"pid,omitempty"`
	ExitCode   int       `json:"exitCode"`
	Signal     int       `json:"signal,omitempty"`
	OOMKills   uint64    `json:"oomKills,omitempty"`
	Reason     string    `json:"reason,omitempty"`
	LogDropped int64     `json:"logDropped,omitempty"` // bytes that could not be written
	StartedAt  time.Time `json:"startedAt,omitzero"`
	FinishedAt time.Time `json:"finishedAt,omitzero"`
	User       *User     `json:"user,omitempty"`
}

// OOMKilled tells whether the container failed after it ran out of memory.
func (s *Status) OOMKilled() bool { return s.OOMKills > 0 && s.ExitCode != 0 }

// Reasons of an exit.
const (
	ReasonCompleted = "Completed"
	ReasonError     = "Error"
	ReasonOOMKilled = "OOMKilled"
	ReasonUnknown   = "ContainerStatusUnknown"
)

// Record says which process a shim is: the PID counts only together with the
// boot and the start time.
type Record struct {
	Version   int    `json:"version"`
	UID       string `json:"uid"`
	BootID    string `json:"bootID"`
	PID       int    `json:"pid"`
	StartTime uint64 `json:"startTime"` // clock ticks since boot, /proc/PID/stat field 22
	// Generation is that of the shim's program. Older shims than this package's
	// start nothing any more.
	Generation int `json:"generation,omitempty"`
	// Leased says that the pod ends when its lease does. Older shims know no leases.
	Leased bool `json:"leased,omitempty"`
}

// Reply answers a request.
type Reply struct {
	Error      *Error   `json:"error,omitempty"`
	Pod        *Record  `json:"pod,omitempty"`
	Containers []Status `json:"containers,omitempty"`
}

// Code says of which kind an Error is.
type Code string

// The codes.
const (
	CodeExists     Code = "exists"
	CodeNotFound   Code = "notFound"
	CodeNotRunning Code = "notRunning"
	CodeStep       Code = "step" // the container is at fault: Step is set
	CodeInternal   Code = "internal"
)

// Error is a request's failure.
type Error struct {
	Code    Code       `json:"code"`
	Message string     `json:"message"`
	Step    *StepError `json:"step,omitempty"`
}

// Error implements error.
func (e *Error) Error() string { return e.Message }

// StopRequest asks for a container's end. A second one may only shorten the grace.
type StopRequest struct {
	Name  string        `json:"name"`
	Grace time.Duration `json:"grace"`
}

// RenewRequest lets a pod with a lease run until a later time on CLOCK_BOOTTIME.
type RenewRequest struct {
	Until time.Duration `json:"until"`
}

// ExecSpec is one more process in a running container.
type ExecSpec struct {
	Container string `json:"container"`
	Process
	Stdin  bool        `json:"stdin,omitempty"`
	Target *ExecTarget `json:"target,omitempty"` // set if another shim of the pod runs the container
	// AwaitOutput delays ExecExit until every process has closed the output pipes.
	AwaitOutput bool `json:"awaitOutput,omitempty"`
	// Reap runs the command below a reaper, so that killing it leaves no process and no zombie.
	Reap bool `json:"reap,omitempty"`
}

// ExecTarget is a running container of another shim.
type ExecTarget struct {
	PID          int           `json:"pid"` // of its first process
	Cgroup       cgroup.Group  `json:"cgroup"`
	StartTimeout time.Duration `json:"startTimeout"`
}

// ExecExit says how an exec, or the container that an agent was attached to, ended.
type ExecExit struct {
	Code   int    `json:"code"`
	Signal int    `json:"signal,omitempty"`
	Error  string `json:"error,omitempty"` // why the agent is sent away, though nothing has ended
}

// AttachSpec asks for the streams of a running container.
type AttachSpec struct {
	Container string `json:"container"`
	Stdin     bool   `json:"stdin,omitempty"`
}
