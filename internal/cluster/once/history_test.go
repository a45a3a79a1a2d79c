package once

import (
	"strconv"
	"testing"
)

func TestFullHistoryRefusesRetriesThatItHasForgotten(t *testing.T) {
	var h History
	for index := uint64(1); index <= maxHistory+1; index++ {
		h.Record(index, strconv.FormatUint(index, 10))
	}

	for name, tc := range map[string]struct {
		request          Request
		applied, refused bool
	}{
		"remembered":    {request: Request{ID: "2", Attempt: 1}, applied: true},
		"forgotten":     {request: Request{ID: "1", Attempt: 1}, refused: true},
		"first attempt": {request: Request{ID: "new"}},
		"recent retry":  {request: Request{ID: "new", Since: 1, Attempt: 1}},
	} {
		if applied, err := h.Applied(tc.request); applied != tc.applied || (err != nil) != tc.refused {
			t.Errorf("%s: Applied = %t, %v", name, applied, err)
		}
	}
}
