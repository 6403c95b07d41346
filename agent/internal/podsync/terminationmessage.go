package podsync

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

const (
	// fallbackBytes and fallbackLines limit the log tail that replaces an empty termination message.
	// The smaller one applies.
	fallbackBytes = 2048
	fallbackLines = 80
	// logTailTimeout is how long reading that may take.
	logTailTimeout = 5 * time.Second
)

// terminationMessage returns the container's termination message, or its log tail after a failure
// if its policy asks for that.
func (w *worker) terminationMessage(pod *corev1.Pod, rc *runtime.ContainerStatus) string {
	text := w.readTerminationLog(pod, rc)
	if text != "" || rc.ExitCode == 0 || !fallsBackToLogs(pod, rc.Name) {
		return text
	}
	text, err := w.logTail(rc)
	if err != nil && !errors.Is(err, runtime.ErrNotFound) {
		w.logger.Warn("log not read for the termination message", "pod", pod.Namespace+"/"+pod.Name, "container", rc.Name, "error", err)
	}
	return text
}

func fallsBackToLogs(pod *corev1.Pod, container string) bool {
	return slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(c corev1.Container) bool {
		return c.Name == container && c.TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError
	})
}

// readTerminationLog returns the content of the container's terminationMessagePath.
func (w *worker) readTerminationLog(pod *corev1.Pod, rc *runtime.ContainerStatus) string {
	text, err := w.cfg.Runtime.LastWords(w.uid, rc.Name, rc.Attempt)
	if errors.Is(err, fs.ErrNotExist) { // an agent of an earlier version has started it
		text, err = runtime.ReadLastWords(filepath.Join(w.cfg.RunDir, "volumes", w.uid, ".termination", rc.Name, strconv.Itoa(rc.Attempt)))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		w.logger.Warn("termination message not read", "pod", pod.Namespace+"/"+pod.Name, "container", rc.Name, "error", err)
	}
	return text
}

// logTail is the end of the log of the attempt that rc is about.
func (w *worker) logTail(rc *runtime.ContainerStatus) (string, error) {
	ctx, cancel := context.WithTimeout(w.life, logTailTimeout) // not the sync's context, which a deletion cancels
	defer cancel()
	lines := int64(fallbackLines)
	log, err := w.cfg.Runtime.Logs(ctx, w.uid, rc.Name, runtime.LogOptions{Attempt: &rc.Attempt, TailLines: &lines})
	if err != nil {
		return "", err
	}
	defer log.Close()
	var tail []byte
	buf := make([]byte, 32<<10)
	for {
		n, err := log.Read(buf)
		tail = append(tail, buf[:n]...)
		tail = append(tail[:0], tail[max(len(tail)-fallbackBytes, 0):]...)
		if errors.Is(err, io.EOF) {
			return string(tail), nil
		}
		if err != nil {
			return string(tail), err
		}
	}
}
