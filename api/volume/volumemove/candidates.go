package volumemove

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
)

const (
	// MaxNamed limits the copies in a message.
	MaxNamed = 20
	// maxNodeWidth lets the table fit 80 columns, also as an item of a list.
	maxNodeWidth = 26
)

// Choice is the data among which an operator must choose. Its JSON is a stored format. Messages are printed from it,
// and a repeated restore compares it with what that sees.
type Choice struct {
	// Claim is NAMESPACE/NAME.
	Claim string `json:"claim,omitempty"`
	// Copies are the directories, in the order in which they are printed.
	Copies  []Candidate `json:"copies,omitempty"`
	Backups []Candidate `json:"backups,omitempty"`
	// Nodes may have further copies.
	Nodes []UnseenNode `json:"nodes,omitempty"`
	// StopFirst says that the volume cannot be filled in place, so a backup needs a workload without pods.
	StopFirst bool `json:"stopFirst,omitempty"`
	// Earlier is the message of v0.11.0 or an earlier release, which has stored no candidates. Nothing can show
	// that those are all seen, so only an operator ends such a wait.
	Earlier string `json:"earlier,omitempty"`
}

// Sight says why a restore has not seen a Candidate.
type Sight string

const (
	// OutOfSight is for a copy to which a trace leads. It may turn out not to exist.
	OutOfSight Sight = "unseen"
	// Vanished is for a copy that an earlier restore has seen.
	Vanished Sight = "vanished"
)

// Candidate is a directory or a backup.
type Candidate struct {
	// ID is its CopyID.
	ID string `json:"id"`
	// Node has it, and Peer has the other copy of a replicated volume.
	Node string `json:"node,omitempty"`
	Peer string `json:"peer,omitempty"`
	// Sight is empty for one that was seen.
	Sight Sight `json:"sight,omitempty"`
	// Bytes is 0 if it is unknown. AtMost says that it is the size of a replicated volume, and not of the files.
	Bytes  int64 `json:"bytes,omitempty"`
	AtMost bool  `json:"atMost,omitempty"`
	// LastUse is zero if it is unknown. OrEarlier says that no use was recorded, so it is only a bound.
	LastUse   time.Time `json:"lastUse,omitzero"`
	OrEarlier bool      `json:"orEarlier,omitempty"`
	InUse     bool      `json:"inUse,omitempty"`
}

// UnseenNode is a node whose directories are unknown.
type UnseenNode struct {
	Name string `json:"name"`
	// Mount says what to do about a disk that is not mounted. It is empty if the whole node is missing.
	Mount string `json:"mount,omitempty"`
}

// AwaitsDisk reports whether the operator was told to mount a disk, and to repeat the restore.
func (c *Choice) AwaitsDisk() bool {
	return slices.ContainsFunc(c.Nodes, func(n UnseenNode) bool { return n.Mount != "" })
}

// String is the table of the candidates, and says how to choose.
func (c *Choice) String() string {
	if c.Earlier != "" && len(c.Copies)+len(c.Nodes) == 0 {
		return c.Earlier
	}
	text := c.Table()
	switch {
	case len(c.Backups) == 0:
		text += "\nTo go on without them, run `sheepctl volume accept " + c.Claim + " --yes`"
	case c.StopFirst:
		text += "\nFor the backup, first scale the workload to 0."
	}
	return text + "\nTo take one, run `" + AcceptCommand(c.Claim, "ID") + "`"
}

// Table has the candidates alone, for a plan.
func (c *Choice) Table() string {
	var text strings.Builder
	text.WriteString("it has several copies, or one that may be newer than its backup:")
	rows := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprint(rows, "\n  ID\tNODE\tSIZE\tLAST USE")
	listed := c.Copies[:min(len(c.Copies), MaxNamed)]
	for _, d := range listed {
		fmt.Fprintf(rows, "\n  %s\t%s\t%s\t%s", d.ID, d.nodes(), d.size(), d.use())
	}
	for _, b := range c.Backups {
		fmt.Fprintf(rows, "\n  %s\t(backup)\t%s\t%s", b.ID, humanize.IBytes(uint64(b.Bytes)), b.use())
	}
	_ = rows.Flush() // a Builder does not fail
	for _, n := range c.Nodes {
		if n.Mount != "" {
			fmt.Fprintf(&text, "\nNode %s lacks a disk: %s; then repeat the restore.", n.Name, n.Mount)
		} else {
			fmt.Fprintf(&text, "\nNode %s may have a copy: list that machine too, and repeat the restore.", n.Name)
		}
	}
	if more := len(c.Copies) - len(listed); more > 0 {
		fmt.Fprintf(&text, "\n%d more copies are not listed.", more)
	}
	if slices.ContainsFunc(c.Copies, func(d Candidate) bool { return d.Sight == OutOfSight }) {
		text.WriteString("\nBring back what cannot be seen, and repeat the restore.")
	}
	if c.Earlier != "" {
		text.WriteString("\nAn earlier restore may have seen other copies, and has said that " + c.Earlier)
	}
	return text.String()
}

func (d Candidate) nodes() string {
	text := strings.TrimSuffix(d.Node+","+d.Peer, ",")
	if len(text) > maxNodeWidth {
		text = "..." + text[len(text)-maxNodeWidth+3:]
	}
	return cmp.Or(text, "-")
}

func (d Candidate) size() string {
	switch {
	case d.Sight != "":
		return "-"
	case d.Bytes <= 0:
		return "0 or unknown"
	case d.AtMost:
		return "<=" + humanize.IBytes(uint64(d.Bytes))
	}
	return humanize.IBytes(uint64(d.Bytes))
}

func (d Candidate) use() string {
	at := d.LastUse.UTC().Format(time.DateTime) + " UTC"
	switch {
	case d.Sight == OutOfSight:
		return "cannot be seen"
	case d.Sight != "":
		return "not seen any more"
	case d.InUse:
		return "still in use"
	case d.LastUse.IsZero():
		return "unknown"
	case d.OrEarlier:
		return "by " + at
	}
	return at
}
