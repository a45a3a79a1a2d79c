package agent

import (
	"testing"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func TestWatermarkFormat1(t *testing.T) {
	mark, err := loadWatermark("testdata/format-1")
	if err != nil {
		t.Fatal(err)
	}

	durabletest.CheckSpecimen(t, "testdata/format-1/agent.json", mark)
}
