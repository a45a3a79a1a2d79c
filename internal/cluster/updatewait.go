package cluster

import (
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// roomNote precedes the reason at the end of the message of an update or a rollback that waits for room.
const roomNote = "; old tasks stay until a new one has room: "

// RoomWait returns why an update or a rollback stops no further task, since no node could take its successor, or "".
// It goes on by itself once there is room. u may be nil.
func RoomWait(u *swarm.UpdateStatus) string {
	if u == nil || u.State != swarm.UpdateStateUpdating && u.State != swarm.UpdateStateRollbackStarted {
		return ""
	}

	_, reason, _ := strings.Cut(u.Message, roomNote)
	return reason
}

// WithRoomWait returns an update's message with that reason for [RoomWait], which may be "".
func WithRoomWait(message, reason string) string {
	message, _, _ = strings.Cut(message, roomNote)
	if reason == "" {
		return message
	}
	return message + roomNote + reason
}
