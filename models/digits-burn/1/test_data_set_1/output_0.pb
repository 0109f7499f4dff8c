

BprobabilitiesJ(,ş?Qƒ(ñÒ|.&¶Ô'Jp3ZÃ54ÿ±š1°á*†Ëç1CÑè7