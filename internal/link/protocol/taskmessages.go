package protocol

// MessageNeedsVolume is the Status.Message of a ready task that will not start until the older task of its slot has
// stopped, since both mount a volume that only their images declare. The managers answer by stopping the older task.
// The text must never change.
const MessageNeedsVolume = "waiting for the previous task to release a volume"
