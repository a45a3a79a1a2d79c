package builder

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/docker/go-units"
	controlapi "github.com/moby/buildkit/api/services/control"
	gateway "github.com/moby/buildkit/frontend/gateway/pb"
	solvererrors "github.com/moby/buildkit/solver/errdefs"
	"github.com/moby/buildkit/util/grpcerrors"
	"google.golang.org/grpc/codes"

	"shoal.dev/shoal/internal/engine"
)

// maxKeptOutput is how much of the end of each step's output is kept for its failure, in bytes.
const maxKeptOutput = 4 << 10

// cacheKeyPrefix matches what BuildKit prints before it names a file that COPY does not find.
var cacheKeyPrefix = regexp.MustCompile(`^failed to compute cache key: (failed to calculate checksum of ref \S+ )?`)

// stepTracker turns BuildKit's statuses into the progress of a capped build, and remembers what a failure shows.
type stepTracker struct {
	report func(engine.BuildProgress)
	steps  map[string]*trackedStep // by digest
	last   *trackedStep            // that began
}

type trackedStep struct {
	name   string
	output []byte
}

func newStepTracker(report func(engine.BuildProgress)) *stepTracker {
	return &stepTracker{report: report, steps: map[string]*trackedStep{}}
}

func (t *stepTracker) update(status *controlapi.StatusResponse) {
	for _, v := range status.Vertexes {
		if v.Started == nil || t.steps[v.Digest] != nil || !isBuildStep(v) {
			continue
		}

		t.last = &trackedStep{name: v.Name}
		t.steps[v.Digest] = t.last
		if strings.HasPrefix(v.Name, "[") && !strings.HasPrefix(v.Name, "[internal]") {
			t.report(engine.BuildProgress{Step: v.Name})
		} else {
			t.report(engine.BuildProgress{Status: strings.TrimPrefix(v.Name, "[internal] ")})
		}
	}

	for _, s := range status.Statuses {
		if s.Total > 0 && s.Completed == nil {
			current, total := units.HumanSize(float64(s.Current)), units.HumanSize(float64(s.Total))
			t.report(engine.BuildProgress{Status: fmt.Sprintf("pulling a layer, %s of %s", current, total)})
		}
	}

	for _, l := range status.Logs {
		if step := t.steps[l.Vertex]; step != nil {
			step.output = append(step.output, l.Msg...)
			step.output = step.output[max(0, len(step.output)-maxKeptOutput):]
		}

		t.report(engine.BuildProgress{Output: string(l.Msg)})
	}
}

// describeFailure returns what is known about the error of a build. A build that was ended from outside is blamed on
// the step that began last.
func (t *stepTracker) describeFailure(err error) *engine.BuildError {
	failure := &engine.BuildError{Message: cacheKeyPrefix.ReplaceAllString(err.Error(), "")}

	for _, source := range solvererrors.Sources(err) {
		if len(source.Ranges) > 0 && failure.Line == 0 {
			failure.Line = int(source.Ranges[0].GetStart().GetLine())
		}
	}

	var step *trackedStep
	if vertex, ok := errors.AsType[*solvererrors.VertexError](err); ok {
		step = t.steps[vertex.Digest]
	} else if grpcerrors.Code(err) == codes.Canceled {
		step = t.last
	}
	if step != nil {
		failure.Step, failure.Output = step.name, string(step.output)
	}

	// The step's name has its command already.
	if exit, ok := errors.AsType[*gateway.ExitError](err); ok && step != nil {
		failure.Message = fmt.Sprintf("exit code %d", exit.ExitCode)
	}

	return failure
}
