package remote

import (
	"io/fs"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// Operations on files. A path is absolute.
var (
	// Read writes a file to the output, and reports whether it exists.
	Read = Op[string, bool]{"read"}
	// Write replaces a file with the input, atomically and durably.
	Write = Op[File, None]{"write"}
	// Stat reports whether a path exists.
	Stat = Op[string, Existence]{"stat"}
	// List returns the sorted names in a directory, or none if it is missing.
	List = Op[string, []string]{"list"}
	// Sum returns the SHA-256 of a file, or "" if it is missing.
	Sum = Op[string, string]{"sum"}
	// MakeDir creates a directory and its parents, for root alone.
	MakeDir = Op[string, None]{"make-dir"}
	// Remove deletes a file or a tree, which may be missing.
	Remove = Op[string, None]{"remove"}
	// MakeStage creates a run's directory. An uploaded executor stays there for the run's later sessions.
	MakeStage = Op[string, None]{"make-stage"}
	// RemoveOtherStages deletes the uploads of all runs but the one with this directory.
	RemoveOtherStages = Op[string, None]{"remove-other-stages"}
	// Reuse makes a file from an equal one that the machine has, and reports whether it has one.
	Reuse = Op[Equal, bool]{"reuse"}
)

// File is the target of Write. Without a Mode, it must exist, keeps its mode and owner, and may be a symbolic link.
type File struct {
	Path string
	Mode fs.FileMode
}

// Existence is the result of Stat.
type Existence struct{ Exists, IsDir bool }

// Equal describes the program that Path is to be. The executor itself and Candidate are compared with it.
type Equal struct {
	Path, Candidate string
	Size            int64
	Sum             string
}

// Operations that run programs. None is cut off if the client goes.
var (
	// Run writes a program's standard output to the output. A Failure has its standard error.
	Run = Op[Program, None]{"run"}
	// RunAndMark is Run, and writes a file after a success.
	RunAndMark = Op[Marked, None]{"run-and-mark"}
	// RunCommand runs the user's shell command, one at a time on a machine, and lets no package ask a question.
	RunCommand = Op[string, None]{"run-command"}
	// Reboot returns what systemctl says if it refuses.
	Reboot = Op[None, string]{"reboot"}
	// ReplacePrograms installs a release without a restart.
	ReplacePrograms = Op[Release, None]{"replace-programs"}
	// EnsureRestic installs the distribution's restic, unless its argument asks for a dry run. It returns a note
	// if the machine is left without a usable one.
	EnsureRestic = Op[bool, string]{"ensure-restic"}
	// CheckDRBD is the agent's check of a directory for replicated volumes.
	CheckDRBD = Op[string, DRBD]{"check-drbd"}
	// InstallDRBD installs the programs for replicated volumes, and returns the package manager's last words.
	InstallDRBD = Op[None, string]{"install-drbd"}
)

// Program is a command line, which no shell interprets.
type Program struct {
	Args   []string
	Dir    string
	Input  []byte // secrets belong here
	Stdout string // a file that gets the output instead
}

// Marked is a program, and the file that records its success.
type Marked struct {
	Program    Program
	Path, Text string
}

// Release is an uploaded one. With a Packager, the directory Stage also has shepherd.deb or shepherd.rpm.
type Release struct{ Stage, Packager string }

// DRBD says why a machine cannot hold replicated volumes. It is zero if it can.
type DRBD struct {
	Problem      string
	OnlyPackages bool // nothing else is missing
}

// Operations on Shepherd's services.
var (
	// Inspect changes nothing. Its argument asks for the checksums of the running programs, which take long.
	Inspect = Op[bool, Facts]{"inspect"}
	// SetAside makes a stopped service blank, and deletes none of its data.
	SetAside = Op[Aside, None]{"set-aside"}
	// ReadOldServers returns what the servers' data on the machine knows of revocations.
	ReadOldServers = Op[backup.OldServers, []backup.LaterState]{"read-old-servers"}

	// ReplaceConfig gives a service a new file without a trial.
	ReplaceConfig = Op[Trial, None]{"replace-config"}
	// BeginTrial restarts a service with a new file, and returns its process ID. The old file is kept as
	// ROLE.yaml.rollback, and a timer on the machine puts it back.
	BeginTrial = Op[Trial, string]{"begin-trial"}
	// ExtendTrial sets that timer anew.
	ExtendTrial = Op[Trial, None]{"extend-trial"}
	// ConfirmTrial keeps the new file, and the old one as ROLE.yaml.previous.
	ConfirmTrial = Op[Trial, None]{"confirm-trial"}
	// RejectTrial goes back, keeps the new file as ROLE.yaml.rejected, and returns the service's process ID.
	RejectTrial = Op[Trial, string]{"reject-trial"}
)

// Facts are the result of Inspect.
type Facts struct {
	Hostname, Arch string
	Time           time.Time
	State          string // of its systemd
	Address        string // its end of the SSH connection
	OnlyIPv6       bool   // it has no IPv4 route
	Bin            string // the directory of its programs, if it has units
	Packager       string // deb or rpm, if they belong to a package
	Uploaded       bool   // the executor is not an installed program
	Services       map[layout.Role]Service
}

// Service is the state of one role.
type Service struct {
	Config  string // the text of its configuration file
	OnTrial bool
	Running string // SHA-256 of the running program, or "unknown"; empty unless it runs
}

// Aside is the argument of SetAside.
type Aside struct {
	Role       layout.Role
	DataDir    string
	Names      []string // of the files to move, in this order
	KeepConfig bool     // the configuration is copied in any case
}

// Trial is a change of a configuration file. Each operation reads only the fields that it needs.
type Trial struct {
	Role     layout.Role
	Stage    string // if it is set and has gone, another run has begun
	Old, New string // the file's texts
	Broken   bool   // the service does not start with Old, and restarts
	Timeout  time.Duration
}

// Operations on the network. An address is HOST:PORT.
var (
	// Dial joins the input and output to a TCP connection, and writes one byte once it has that.
	Dial = Op[string, None]{"dial"}
	// Reach reports whether any of the addresses accepts a connection.
	Reach = Op[[]string, bool]{"reach"}
	// Listen accepts connections until the input ends, and writes one byte once it does.
	Listen = Op[string, None]{"listen"}
	// Source returns the machine's own IP on the route to an address, or "" if there is no route.
	Source = Op[string, string]{"source"}
	// CheckFirewall says what the machine's firewall does to connections to one of its own addresses.
	CheckFirewall = Op[string, Firewall]{"check-firewall"}
)

// Firewall is zero if the firewall admits all clients.
type Firewall struct {
	Closed        bool // it admits none
	Cause, Remedy string
}

// Volume is a local PersistentVolume, and the directory that has all volumes of a machine.
type Volume struct {
	Dir, Name, UID string
	Annotations    map[string]string
}

// Operations that copy a volume's directory to another machine. They leave sockets out.
var (
	// Measure returns the bytes that a directory takes, or -1 if it is missing.
	Measure = Op[string, int64]{"measure"}
	// CheckVolume says why a directory is not the one in its volume's record, or returns "".
	CheckVolume = Op[Volume, string]{"check-volume"}
	// Free returns the bytes that are free for a directory, which need not exist.
	Free = Op[string, int64]{"free"}
	// Pack writes a directory to the output.
	Pack = Op[string, None]{"pack"}
	// Unpack makes a directory from the output of Pack. It first removes what an interrupted copy has left there.
	Unpack = Op[string, None]{"unpack"}
	// Digest sums up names, types, modes, owners, links and contents.
	Digest = Op[string, string]{"digest"}
	// Switch renames a directory. One that has the new name already is kept under another.
	Switch = Op[Rename, None]{"switch"}
)

// Rename is the argument of Switch.
type Rename struct{ From, To string }
