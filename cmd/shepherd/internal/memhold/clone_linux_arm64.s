#include "textflag.h"

#define SYS_clone 220
#define SYS_exit  93
#define CLONE_VM  0x100

// func clone(calls *call) int
TEXT ·clone(SB), NOSPLIT|NOFRAME, $0-16
	MOVD calls+0(FP), R9
	MOVD $CLONE_VM, R0
	MOVD ZR, R1
	MOVD ZR, R2
	MOVD ZR, R3
	MOVD ZR, R4
	MOVD $SYS_clone, R8
	SVC
	CBZ  R0, child
	MOVD R0, ret+8(FP)
	RET

// The stack is the parent's: the child uses only registers.
child:
	MOVD 0(R9), R8
	MOVD 8(R9), R0
	MOVD 16(R9), R1
	MOVD 24(R9), R2
	ADD  $32, R9
	SVC
	CMP  $0, R0
	BGE  child
	NEG  R0, R0

exit:
	MOVD $SYS_exit, R8
	SVC
	B    exit
