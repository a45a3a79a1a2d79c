package authority

const RotationTimeout = rotationTimeout
