package cloud

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// jobTimeout bounds one run of a job.
const jobTimeout = time.Minute

// Jobs runs recurring work, and remembers the last error of each job until it succeeds. It is safe for concurrent use.
type Jobs struct {
	Log *slog.Logger

	failures sync.Map // errors by name
}

// Repeat runs a job at once and then after each pause, until ctx is done.
func (j *Jobs) Repeat(ctx context.Context, name string, pause time.Duration, run func(context.Context) error) {
	for {
		runCtx, cancel := context.WithTimeout(ctx, jobTimeout)
		err := run(runCtx)
		cancel()
		if ctx.Err() != nil {
			return
		}

		j.Report(name, err)
		if wait.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// Report records the outcome of a job. It logs an error that differs from the previous one.
func (j *Jobs) Report(name string, err error) {
	if err == nil {
		j.failures.Delete(name)
	} else if previous, _ := j.failures.Swap(name, err); fmt.Sprint(previous) != err.Error() {
		j.Log.Warn(name, "error", err)
	}
}

// Problems returns the current errors, sorted, and each on one line.
func (j *Jobs) Problems() (problems []string) {
	for name, err := range j.failures.Range {
		for line := range strings.SplitSeq(err.(error).Error(), "\n") {
			problems = append(problems, name.(string)+": "+line)
		}
	}

	slices.Sort(problems)
	return problems
}
