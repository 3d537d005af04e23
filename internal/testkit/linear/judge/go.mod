module github.com/deucaliondb/deucalion/internal/testkit/linear/judge

go 1.26

toolchain go1.26.8

require github.com/anishathalye/porcupine v1.3.1
