package builder

import (
	"context"
	"io"
	"slices"
	"sync"

	controlapi "github.com/moby/buildkit/api/services/control"
	buildkit "github.com/moby/buildkit/client"
	"github.com/moby/buildkit/util/progress/progressui"
)

// maxHeldStatuses bounds the progress that waits for a build's first step.
const maxHeldStatuses = 1000

// newStatusWriter returns a function that passes a build's progress to trace or, if that is nil, writes it to report
// as text. The caller must call finish after the last status.
//
// The text begins only once the Dockerfile has been read. Until then a failure can be an HTTP error, as in Docker.
func newStatusWriter(
	ctx context.Context,
	trace func([]byte),
	report io.Writer,
) (onStatus func(*controlapi.StatusResponse), finish func(), err error) {
	if trace != nil {
		return func(status *controlapi.StatusResponse) {
			if encoded, err := status.MarshalVT(); err == nil {
				trace(encoded)
			}
		}, func() {}, nil
	}

	display, err := progressui.NewDisplay(report, progressui.PlainMode)
	if err != nil {
		return nil, nil, err
	}

	statuses := make(chan *buildkit.SolveStatus)
	var printer sync.WaitGroup
	printer.Go(func() { _, _ = display.UpdateFrom(context.WithoutCancel(ctx), statuses) }) // only its context fails it

	var held []*buildkit.SolveStatus
	begun := false
	onStatus = func(status *controlapi.StatusResponse) {
		held = append(held, buildkit.NewSolveStatus(status))
		begun = begun || len(held) > maxHeldStatuses || slices.ContainsFunc(status.Vertexes, isBuildStep)
		if !begun {
			return
		}

		for _, s := range held {
			statuses <- s
		}
		held = nil
	}

	return onStatus, func() {
		close(statuses)
		printer.Wait()
	}, nil
}

// isBuildStep reports whether v does more than receive and unpack an uploaded context.
func isBuildStep(v *controlapi.Vertex) bool {
	return v.Name != "[internal] load remote build context" && v.Name != "copy /context /"
}
