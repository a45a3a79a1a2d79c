package logs

import (
	"testing"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func TestCheckpointFormat1(t *testing.T) {
	cp := checkpoint{path: "testdata/format-1/sent"}
	if err := cp.load(); err != nil {
		t.Fatal(err)
	}

	durabletest.CheckSpecimen(t, cp.path, cp.pos)
}
