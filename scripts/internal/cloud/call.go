package cloud

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// Method is the name of a CSI call.
type Method string

// The calls that concern a volume.
const (
	Create     Method = "CreateVolume"
	Attach     Method = "ControllerPublishVolume"
	Stage      Method = "NodeStageVolume"
	Publish    Method = "NodePublishVolume"
	Unpublish  Method = "NodeUnpublishVolume"
	Unstage    Method = "NodeUnstageVolume"
	Detach     Method = "ControllerUnpublishVolume"
	Delete     Method = "DeleteVolume"
	Expand     Method = "ControllerExpandVolume"
	NodeExpand Method = "NodeExpandVolume"
	Stats      Method = "NodeGetVolumeStats"
)

// Call is what a driver is about to do, or has done.
type Call struct {
	Driver string
	Method Method
	Volume string
	Node   string
	Path   string // staging or target path
	Serial string // of the attachment, from the publish context
	Source string // the volume to clone
	Size   int64
	Block  bool // the volume has no file system
	Inline bool // the volume has no disk
	Direct bool // see Client.Direct
	Done   bool // the call has taken effect, but has not returned yet
}

// Fault is what a test makes the driver do at a call.
type Fault string

// The faults.
const (
	None  Fault = ""
	Fail  Fault = "fail"  // return an error
	Lie   Fault = "lie"   // return success at once
	Crash Fault = "crash" // exit
)

// Attachment is a disk as its node sees it.
type Attachment struct {
	Serial string // differs each time the disk is attached
	Device string // such as /dev/loop3
}

type response struct {
	Attachment
	Fault Fault
	Error string
}

func (r response) err() error {
	switch {
	case r.Fault == Crash:
		os.Exit(137)
	case r.Fault == Fail:
		return errors.New("injected failure")
	case r.Error != "":
		return errors.New(r.Error)
	}
	return nil
}

const socketName = "api.sock"

// Client is a driver's access to the cloud in Dir.
type Client struct {
	Dir, Driver string
	// Direct is for a driver without ControllerPublishVolume: a node connects to a disk when it stages it.
	Direct bool
}

// Do announces a call, runs the driver's own part of it if there is one, and reports the result.
// The cloud performs the controller calls itself.
func (c Client) Do(call Call, part func(Attachment) error) error {
	conn, err := net.Dial("unix", filepath.Join(c.Dir, socketName))
	if err != nil {
		return err
	}
	defer conn.Close()
	var r response
	responses := json.NewDecoder(conn)
	exchange := func(request any) error {
		if err := errors.Join(json.NewEncoder(conn).Encode(request), responses.Decode(&r)); err != nil {
			return fmt.Errorf("cloud API: %w", err)
		}
		return r.err()
	}
	call.Driver, call.Direct = c.Driver, c.Direct
	if err := exchange(call); err != nil || r.Fault == Lie {
		return err
	}
	var result response
	if part != nil {
		if err := part(r.Attachment); err != nil {
			result.Error = err.Error()
		}
	}
	return exchange(result)
}
