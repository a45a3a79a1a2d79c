package cluster

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// UpdateReason says why a service's update is in its state. Its value is the phrase that begins the message in the
// service's UpdateStatus. Older nodes and clients read these phrases, so they must never change.
type UpdateReason string

// The reasons in an [UpdateMessage].
const (
	UpdateInProgress  UpdateReason = "update in progress"
	UpdatePaused      UpdateReason = "update paused"
	UpdateCompleted   UpdateReason = "update completed"
	UpdateRolledBack  UpdateReason = "update rolled back" // automatically, after a failure
	RollbackRequested UpdateReason = "manually requested rollback"
	RollbackPaused    UpdateReason = "rollback paused"
	RollbackCompleted UpdateReason = "rollback completed"
	JobRunFailed      UpdateReason = "the job has ended"
)

var updateReasons = []UpdateReason{
	UpdateInProgress, UpdatePaused, UpdateCompleted, UpdateRolledBack,
	RollbackRequested, RollbackPaused, RollbackCompleted, JobRunFailed,
}

// The phrases that set off the other parts of a message. They must never change either.
const (
	failedTaskPhrase = " due to failure or early termination of task "
	stopFirstPhrase  = " (stop-first, because "
	stopFirstEnd     = ")"
	roomWaitPhrase   = "; old tasks stay until a new one has room: "
	hookPhrase       = "pre_start "
)

// UpdateMessage is the typed form of the message in a service's UpdateStatus. Docker's API has only that text to carry
// these facts. Each field may be empty.
type UpdateMessage struct {
	// Reason is empty for a message that begins with no known phrase. Detail then has its text.
	Reason UpdateReason
	// FailedTask is the ID of the task whose failure has paused the update or rolled it back.
	FailedTask string
	// Detail tells people what the update is doing, why it has failed, or how its canaries were promoted.
	Detail string
	// StopFirst is why a start-first update stops old tasks first.
	StopFirst string
	// RoomWait is why no node could take the next new task; see [RoomWait].
	RoomWait string
}

// ParseUpdateMessage returns the parts of a status's message. u may be nil.
func ParseUpdateMessage(u *swarm.UpdateStatus) UpdateMessage {
	var m UpdateMessage
	if u == nil {
		return m
	}

	// The two notes are appended to a message, so they come off first.
	text, roomWait, _ := strings.Cut(u.Message, roomWaitPhrase)
	m.RoomWait = roomWait
	if before, note, _ := strings.Cut(text, stopFirstPhrase); strings.HasSuffix(note, stopFirstEnd) {
		text, m.StopFirst = before, strings.TrimSuffix(note, stopFirstEnd)
	}

	opening, detail, _ := strings.Cut(text, ":")
	phrase, task, _ := strings.Cut(opening, failedTaskPhrase)
	if !slices.Contains(updateReasons, UpdateReason(phrase)) {
		m.Detail = text
		return m
	}

	m.Reason, m.FailedTask, m.Detail = UpdateReason(phrase), task, strings.TrimPrefix(detail, " ")
	return m
}

// String returns the message as it is stored.
func (m UpdateMessage) String() string {
	text := string(m.Reason)
	if m.FailedTask != "" {
		text += failedTaskPhrase + m.FailedTask
	}
	if text != "" && m.Detail != "" {
		text += ": "
	}
	text += m.Detail

	if m.StopFirst != "" {
		text += stopFirstPhrase + m.StopFirst + stopFirstEnd
	}
	if m.RoomWait != "" {
		text += roomWaitPhrase + m.RoomWait
	}
	return text
}

// Message returns the stored message with this reason and a detail, which may be empty.
func (r UpdateReason) Message(detail string) string {
	return UpdateMessage{Reason: r, Detail: detail}.String()
}

// RoomWait returns why an update or a rollback stops no further task, since no node could take its successor, or "".
// It goes on by itself once there is room. u may be nil.
func RoomWait(u *swarm.UpdateStatus) string {
	if u == nil || u.State != swarm.UpdateStateUpdating && u.State != swarm.UpdateStateRollbackStarted {
		return ""
	}
	return ParseUpdateMessage(u).RoomWait
}

// DescribeHook names the task of a pre-start hook by its command, in the form that [HideHookCommand] recognizes.
func DescribeHook(t *Task) string { return hookPhrase + t.SideCommand() }

// HideHookCommand cuts a text off where it would quote the command of a pre-start hook, which may hold a password.
func HideHookCommand(text string) string {
	if before, _, found := strings.Cut(text, hookPhrase); found {
		return before + hookPhrase + "…"
	}
	return text
}
