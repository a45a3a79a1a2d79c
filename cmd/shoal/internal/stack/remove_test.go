package stack

import (
	"context"
	"errors"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// oneServiceAPI lists one service.
type oneServiceAPI struct {
	client.APIClient
	id string
}

func (a *oneServiceAPI) ServiceList(context.Context, client.ServiceListOptions) (client.ServiceListResult, error) {
	return client.ServiceListResult{Items: []swarm.Service{{ID: a.id}}}, nil
}

func TestRemovalIsRepeatedOnlyForANewService(t *testing.T) {
	for left, want := range map[string]int{"old": 1, "new": 2} {
		api, calls := &oneServiceAPI{id: "old"}, 0
		err := removeWholly(t.Context(), api, []string{"shop"}, func([]string) error {
			api.id, calls = left, calls+1
			if calls == 1 {
				return errors.New("in use")
			}
			return nil
		})
		if calls != want || (err == nil) != (want == 2) {
			t.Errorf("with the %s service left: got %d removals and the error %v, want %d", left, calls, err, want)
		}
	}
}
