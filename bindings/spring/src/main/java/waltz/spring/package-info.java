/**
 * Waltz for Spring Boot. An application implements {@link waltz.spring.TransactionApplier} and submits decisions
 * through {@link waltz.spring.WaltzTemplate}.
 */
package waltz.spring;
