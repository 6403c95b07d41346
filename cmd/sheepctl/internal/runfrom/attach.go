package runfrom

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/kubectl/pkg/cmd/attach"
	"k8s.io/kubectl/pkg/scheme"
	"k8s.io/utils/exec"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/poll"
)

// statusTimeout is how long the pod's status may take to show the end of a command.
const statusTimeout = 15 * time.Second

// attachOptions connects standard input, and no output.
func (r *run) attachOptions() *attach.AttachOptions {
	config := rest.CopyConfig(r.config)
	config.GroupVersion, config.APIPath, config.NegotiatedSerializer = &corev1.SchemeGroupVersion, "/api", scheme.Codecs.WithoutConversion()
	o := &attach.AttachOptions{Pod: r.pod, Config: config, Attach: &attach.DefaultRemoteAttach{}, AttachFunc: attach.DefaultAttachFunc}
	o.ContainerName, o.In, o.Stdin = mainName(r.pod), r.In, true
	o.Quiet, o.DisableStderr = true, true
	return o
}

// attachTerminal shows what the command has printed so far, and then gives it the terminal.
func (r *run) attachTerminal(ctx context.Context) error {
	earlier := &output{to: r.Out}
	if endOf(r.pod) != nil {
		return r.stream(ctx, earlier)
	}
	r.say("The pod's log keeps what you type. If you see no prompt, press Enter.")
	if err := r.copyLog(ctx, mainName(r.pod), earlier, false); err != nil {
		r.warn("the earlier output of the pod %s cannot be read: %v", r.Name, err)
	}
	o := r.attachOptions()
	o.TTY, o.Out, o.ErrOut = true, r.Out, r.ErrOut
	attachErr := o.Run()
	hasEnded, err := r.awaitEnd(ctx)
	switch {
	case err != nil:
		return err
	case !hasEnded && attachErr != nil:
		return fmt.Errorf("the connection to the terminal was lost: %w", attachErr)
	case !hasEnded:
		return errors.New("the terminal is no longer connected")
	case attachErr != nil: // the command has ended first
		return r.stream(ctx, earlier)
	}
	return nil
}

func (r *run) awaitEnd(ctx context.Context) (hasEnded bool, err error) {
	began := time.Now()
	err = poll.Until(ctx, func(ctx context.Context) (bool, error) {
		err := r.refresh(ctx)
		return endOf(r.pod) != nil || time.Since(began) > statusTimeout, err
	})
	return endOf(r.pod) != nil, err
}

// attachInput sends standard input. The output comes from the log, which has it from the first line.
func (r *run) attachInput(ctx context.Context) error {
	o, in := r.attachOptions(), &watchedInput{Reader: r.In}
	o.In = in
	following, stop := context.WithCancel(ctx)
	defer stop()
	streamed := make(chan error, 1)
	go func() { streamed <- r.stream(following, &output{to: r.Out}) }()

	for began := time.Now(); ; {
		sent := make(chan error, 1)
		go func() { sent <- o.Run() }()
		var err error
		select {
		case err = <-sent:
		case <-ctx.Done():
			return <-streamed
		}
		var exit exec.ExitError
		switch {
		case err == nil, errors.As(err, &exit):
			return <-streamed
		case in.isRead.Load(), time.Since(began) > outageTimeout:
			stop()
			<-streamed // its error is that of the cancellation
			return fmt.Errorf("the command may have got only a part of its input: %w", err)
		}
		select { // nothing was sent, and the command may have ended without needing any input
		case err := <-streamed:
			return err
		case <-time.After(poll.MaxPause):
		}
	}
}

// watchedInput tells whether a connection has begun to send it.
type watchedInput struct {
	io.Reader
	isRead atomic.Bool
}

func (w *watchedInput) Read(p []byte) (int, error) {
	w.isRead.Store(true)
	return w.Reader.Read(p)
}
