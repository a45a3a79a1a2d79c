package cluster

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

// releasedMessages holds texts that released versions write and read. Add to them, but never change one.
var releasedMessages = map[string]UpdateMessage{
	"":                                   {},
	"update in progress":                 {Reason: UpdateInProgress},
	"update in progress: waits for db":   {Reason: UpdateInProgress, Detail: "waits for db"},
	"update completed: promoted by ann":  {Reason: UpdateCompleted, Detail: "promoted by ann"},
	"update rolled back: db has failed":  {Reason: UpdateRolledBack, Detail: "db has failed"},
	"manually requested rollback":        {Reason: RollbackRequested},
	"rollback completed":                 {Reason: RollbackCompleted},
	"1 of 2 tasks failed for good: oops": {Detail: "1 of 2 tasks failed for good: oops"},

	"update paused: pre_start x failed: exit 1":       {Reason: UpdatePaused, Detail: "pre_start x failed: exit 1"},
	"the job has ended: 1 of 1 tasks failed for good": {Reason: JobRunFailed, Detail: "1 of 1 tasks failed for good"},

	"update paused due to failure or early termination of task t1":      {Reason: UpdatePaused, FailedTask: "t1"},
	"update rolled back due to failure or early termination of task t1": {Reason: UpdateRolledBack, FailedTask: "t1"},
	"rollback paused due to failure or early termination of task t1":    {Reason: RollbackPaused, FailedTask: "t1"},

	"update in progress (stop-first, because two tasks would write to volume a)" +
		"; old tasks stay until a new one has room: no suitable node (insufficient resources on 1 node)": {
		Reason:    UpdateInProgress,
		StopFirst: "two tasks would write to volume a",
		RoomWait:  "no suitable node (insufficient resources on 1 node)",
	},
}

func TestUpdateMessagesKeepTheirPhrases(t *testing.T) {
	for text, parts := range releasedMessages {
		if got := ParseUpdateMessage(&swarm.UpdateStatus{Message: text}); got != parts {
			t.Errorf("%q is read as %#v, want %#v", text, got, parts)
		}
		if got := parts.String(); got != text {
			t.Errorf("%#v is written as %q, want %q", parts, got, text)
		}
	}
}

func TestHideHookCommand(t *testing.T) {
	hook := &Task{}
	hook.Spec.ContainerSpec = &swarm.ContainerSpec{Args: []string{"migrate", "--password=secret"}}

	const want = "update in progress: pre_start …"
	if got := HideHookCommand(UpdateInProgress.Message(DescribeHook(hook))); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A detail quotes commands and errors, which must not be able to change the reason or to blame a task.
func FuzzUpdateMessageDetail(f *testing.F) {
	for text := range releasedMessages {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, detail string) {
		got := ParseUpdateMessage(&swarm.UpdateStatus{Message: UpdatePaused.Message(detail)})
		if got.Reason != UpdatePaused || got.FailedTask != "" {
			t.Errorf("with the detail %q: got %#v, want a paused update without a failed task", detail, got)
		}
	})
}
