package consensus

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// hclogger adapts slog to Raft's logger. Raft logs every step at info level, so info maps to debug.
type hclogger struct {
	hclog.Logger // does nothing, for the methods that Raft does not call
	log          *slog.Logger
}

func newHclog(l *slog.Logger) hclog.Logger { return hclogger{hclog.NewNullLogger(), l} }

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Error:
		return slog.LevelError
	case hclog.Warn:
		return slog.LevelWarn
	case hclog.Trace:
		return slog.LevelDebug - 4
	}

	return slog.LevelDebug
}

// Log writes one event. Raft's errors become warnings: they concern other managers, and Raft carries on.
func (h hclogger) Log(level hclog.Level, msg string, args ...any) {
	l := slogLevel(level)
	if l == slog.LevelError {
		l = slog.LevelWarn
	}

	ctx := context.Background()
	if !h.log.Enabled(ctx, l) {
		return
	}

	// Raft's "node" attribute would collide with ours.
	args = slices.Clone(args)
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == "node" {
			args[i] = "member"
		}
	}

	n := min(1, len(msg)) // lowercase the first letter, if any
	h.log.Log(ctx, l, "raft: "+strings.ToLower(msg[:n])+msg[n:], args...)
}

func (h hclogger) Trace(msg string, args ...any) { h.Log(hclog.Trace, msg, args...) }
func (h hclogger) Debug(msg string, args ...any) { h.Log(hclog.Debug, msg, args...) }
func (h hclogger) Info(msg string, args ...any)  { h.Log(hclog.Info, msg, args...) }
func (h hclogger) Warn(msg string, args ...any)  { h.Log(hclog.Warn, msg, args...) }
func (h hclogger) Error(msg string, args ...any) { h.Log(hclog.Error, msg, args...) }

func (h hclogger) With(args ...any) hclog.Logger { return newHclog(h.log.With(args...)) }
