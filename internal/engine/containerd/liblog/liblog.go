// Package liblog sends the logs of the containerd and BuildKit libraries to Shoal's own.
package liblog

import (
	"context"
	"io"
	"log/slog"
	"slices"

	"github.com/containerd/log"
	"github.com/sirupsen/logrus"
	"google.golang.org/grpc/grpclog"
)

// Redirect sends containerd's warnings and errors to l and silences gRPC. Both use global loggers, so call it
// once per process, before they are used.
func Redirect(l *slog.Logger) {
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	logger := log.L.Logger
	logger.SetLevel(logrus.WarnLevel)
	logger.SetOutput(io.Discard)
	logger.ReplaceHooks(logrus.LevelHooks{})
	logger.AddHook(slogHook{l.With("component", "containerd")})
}

// harmlessWarnings returns messages that containerd and BuildKit log in normal operation: at startup and shutdown,
// and for every removed container or build.
func harmlessWarnings() []string {
	return []string{
		"failed check for fsverity support",
		"garbage collection failed",
		"snapshot garbage collection failed",
		"failed to finish collection context",
		"failed sending message on channel",
		"ttrpc: received message on inactive stream",
		"no trace recorder found, skipping",
		"failed to read oom_kill event",
		"failed to import error to build record: database not open",
	}
}

// slogHook is a logrus hook that forwards entries to slog.
type slogHook struct{ logger *slog.Logger }

func (slogHook) Levels() []logrus.Level { return logrus.AllLevels }

func (h slogHook) Fire(e *logrus.Entry) error {
	level := slog.LevelError
	switch e.Level {
	case logrus.WarnLevel:
		level = slog.LevelWarn
	case logrus.InfoLevel:
		level = slog.LevelInfo
	case logrus.DebugLevel, logrus.TraceLevel:
		level = slog.LevelDebug
	}

	if slices.Contains(harmlessWarnings(), e.Message) {
		level = slog.LevelDebug
	}

	ctx := e.Context
	if ctx == nil {
		ctx = context.Background()
	}

	attrs := make([]any, 0, 2*len(e.Data))
	for k, v := range e.Data {
		if err, ok := v.(error); ok {
			v = err.Error()
		}

		attrs = append(attrs, k, v)
	}

	h.logger.Log(ctx, level, e.Message, attrs...)
	return nil
}
