package doctor

import (
	"context"
	"errors"
	"io/fs"
	"testing"
)

func TestABrokenBuilderIsReported(t *testing.T) {
	for want, failure := range map[string]error{
		"/bin/shoal-buildkit is not installed": fs.ErrNotExist,
		"does not work: segmentation fault":    errors.New("segmentation fault"),
		"":                                     nil,
	} {
		h := &Host{Run: func(context.Context, string, string, ...string) ([]byte, error) {
			return []byte("shoal-buildkit 0.5.0"), failure
		}}

		findings := h.checkBuilder(t.Context(), &Facts{BuildKit: "/bin/shoal-buildkit"})
		if failure != nil {
			wantFinding(t, findings, "builder", Warning, want)
		} else if len(findings) > 0 {
			t.Errorf("got %v for a working program, want nothing", findings)
		}
	}
}
