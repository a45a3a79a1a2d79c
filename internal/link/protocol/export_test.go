package protocol

const MaxRequestBytes = maxRequestBytes
