package proxy

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/trial"
)

// The agent controls the proxy over a Unix socket that only root can reach. It sends a Request and
// gets a Reply. A message is its length in four bytes, with descriptors attached, and then JSON.
// An agent meets the proxies of other versions, so fields are only added.

// MaxSockets is how many listening sockets a message may carry. The kernel allows 253.
const MaxSockets = 250

// Request asks for the things whose fields are set. An empty one is a health check.
type Request struct {
	// Table replaces the table, and the attached descriptors replace the listening sockets. A
	// certificate without content is the one that the proxy has under that key.
	Table *routetable.Table `json:"table,omitempty"`
	// Patch stands for the Table that it makes of the last one on this connection. It needs Reply.Patches.
	Patch *routetable.Patch `json:"patch,omitempty"`
	// Drain makes the proxy stop accepting, and exit after its last connection or this time.
	Drain time.Duration `json:"drain,omitempty"`
	// Sockets asks for copies of the listening sockets.
	Sockets bool `json:"sockets,omitempty"`
	Stats   bool `json:"stats,omitempty"`
	Traffic bool `json:"traffic,omitempty"`
	// BackendCheck may take CheckTimeout.
	BackendCheck *routetable.Check `json:"backendCheck,omitempty"`
	// Watch starts or continues the comparison of two revisions.
	Watch *trial.Watch `json:"watch,omitempty"`
}

// Reply is the response to a Request.
type Reply struct {
	// Program is the identity that the agent gave the process at its start.
	Program  string   `json:"program"`
	Draining bool     `json:"draining,omitempty"`
	Error    string   `json:"error,omitempty"`
	Warnings []string `json:"warnings,omitempty"` // about the table
	Stats    *Stats   `json:"stats,omitempty"`
	// Patches says that the proxy understands Request.Patch.
	Patches bool `json:"patches,omitempty"`

	Traffic *routetable.Traffic     `json:"traffic,omitempty"`
	Check   *routetable.CheckResult `json:"check,omitempty"`
	Trial   *trial.Report           `json:"trial,omitempty"`
}

// Send writes a message. The descriptors stay open.
func Send(c *net.UnixConn, message any, fds []int) error {
	body, err := json.Marshal(message)
	if err != nil {
		return err
	}
	var control []byte
	if len(fds) > 0 {
		control = unix.UnixRights(fds...)
	}
	if _, _, err := c.WriteMsgUnix(binary.BigEndian.AppendUint32(nil, uint32(len(body))), control, nil); err != nil {
		return err
	}
	_, err = c.Write(body)
	return err
}

// Receive reads a message of at most limit bytes. The caller must close the descriptors.
func Receive(c *net.UnixConn, message any, limit uint32) (fds []int, err error) {
	head, control := make([]byte, 4), make([]byte, unix.CmsgSpace(4*MaxSockets))
	n, attached, _, _, err := c.ReadMsgUnix(head, control)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			CloseDescriptors(fds)
			fds = nil
		}
	}()
	messages, err := unix.ParseSocketControlMessage(control[:attached])
	for i := range messages {
		some, failed := unix.ParseUnixRights(&messages[i])
		fds, err = append(fds, some...), errors.Join(err, failed)
	}
	if err != nil {
		return fds, err
	}
	if _, err := io.ReadFull(c, head[n:]); err != nil {
		return fds, err
	}
	size := binary.BigEndian.Uint32(head)
	if size > limit {
		return fds, fmt.Errorf("a control message of %d bytes exceeds the limit of %d", size, limit)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c, body); err != nil {
		return fds, err
	}
	return fds, json.Unmarshal(body, message)
}

// CloseDescriptors closes listening sockets, which have nothing to flush.
func CloseDescriptors(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd)
	}
}
