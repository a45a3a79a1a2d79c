package node

import (
	"net/http"
	"testing"

	"github.com/moby/moby/api/types/container"
)

func TestAWaitingTaskCannotBeStarted(t *testing.T) {
	d := newTestDaemon(t)
	defer d.stop()

	d.mustRequest("POST", "/images/create?fromImage=x&tag=latest", nil)
	config := container.Config{Image: "x", Cmd: []string{"sleep"}, Labels: map[string]string{labelTaskID: "t1"}}
	for name, want := range map[string]int{"web.1.t1": http.StatusConflict, "committed": http.StatusNoContent} {
		d.mustRequest("POST", "/containers/create?name="+name, config)
		for _, action := range []string{"/start", "/restart?t=0"} {
			if got, body := d.request("POST", "/containers/"+name+action, nil, ""); got != want {
				t.Errorf("%s%s: %d %s", name, action, got, body)
			}
		}
	}
}
