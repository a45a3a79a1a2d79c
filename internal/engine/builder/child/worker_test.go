package child

import (
	"context"
	"testing"

	"github.com/moby/buildkit/exporter"
)

// recordingExporter remembers the attributes with which it was resolved.
type recordingExporter struct{ attrs map[string]string }

func (e *recordingExporter) Resolve(_ context.Context, _ int, attrs map[string]string) (
	exporter.ExporterInstance, error,
) {
	e.attrs = attrs
	return nil, nil
}

func TestLayersAreCompressedFastUnlessTheBuildChooses(t *testing.T) {
	for _, c := range []struct {
		attrs map[string]string
		want  string
	}{
		{nil, "1"},
		{map[string]string{"compression-level": "6"}, "6"},
		{map[string]string{"compression": "zstd"}, ""},
	} {
		inner := &recordingExporter{}
		if _, err := (engineExporter{inner}).Resolve(t.Context(), 0, c.attrs); err != nil {
			t.Fatal(err)
		}

		if got := inner.attrs["compression-level"]; got != c.want {
			t.Errorf("with %v, the level is %q, want %q", c.attrs, got, c.want)
		}
	}
}
